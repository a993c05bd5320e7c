//! Takes the programs out of the documentation, and installs their libraries.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use testkit::programs::{repository, shared};

/// A program of the documentation.
#[derive(Debug, Clone)]
pub struct Library {
    /// Name of the library, which is also part of the keys that its program writes.
    pub name: &'static str,
    /// Directory with the program and its libraries.
    place: PathBuf,
    /// The program and its arguments.
    run: &'static str,
}

/// What installs a library, and compiles its program if necessary. Runs in the program's directory.
struct Recipe {
    name: &'static str,
    /// The library whose program this one runs, and the words to replace in it.
    instead_of: Option<(&'static str, &'static [(&'static str, &'static str)])>,
    file: &'static str,
    install: &'static str,
    compile: &'static str,
    run: &'static str,
}

const JAVA: &str = "mvn -q -B org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory=lib";

const RECIPES: [Recipe; 9] = [
    Recipe {
        name: "valkey-py",
        instead_of: None,
        file: "program.py",
        install: "python3 -m pip install --quiet --disable-pip-version-check --target . valkey==6.2.0",
        compile: "true",
        run: "python3 program.py",
    },
    Recipe {
        name: "redis-py",
        instead_of: Some((
            "valkey-py",
            &[("valkey", "redis"), ("ValkeyError", "RedisError")],
        )),
        file: "program.py",
        install: "python3 -m pip install --quiet --disable-pip-version-check --target . redis==8.2.1",
        compile: "true",
        run: "python3 program.py",
    },
    Recipe {
        name: "ioredis",
        instead_of: None,
        file: "program.js",
        install: "npm install --silent --no-audit --no-fund --prefix . ioredis@5.11.1",
        compile: "true",
        run: "node program.js",
    },
    Recipe {
        name: "iovalkey",
        instead_of: Some(("ioredis", &[("ioredis", "iovalkey")])),
        file: "program.js",
        install: "npm install --silent --no-audit --no-fund --prefix . iovalkey@0.4.0",
        compile: "true",
        run: "node program.js",
    },
    Recipe {
        name: "go-redis",
        instead_of: None,
        file: "program.go",
        install: "rm -f go.mod && go mod init example && go get github.com/redis/go-redis/v9@v9.24.1",
        compile: "go build -o program program.go",
        run: "./program",
    },
    Recipe {
        name: "valkey-go",
        instead_of: None,
        file: "program.go",
        install: "rm -f go.mod && go mod init example && go get github.com/valkey-io/valkey-go@v1.0.80",
        compile: "go build -o program program.go",
        run: "./program",
    },
    Recipe {
        name: "jedis",
        instead_of: None,
        file: "WithJedis.java",
        install: JAVA,
        compile: "javac -cp 'lib/*' WithJedis.java",
        run: "java -XX:+UseSerialGC -cp lib/*:. WithJedis",
    },
    Recipe {
        name: "lettuce",
        instead_of: None,
        file: "WithLettuce.java",
        install: JAVA,
        compile: "javac -cp 'lib/*' WithLettuce.java",
        run: "java -XX:+UseSerialGC -cp lib/*:. WithLettuce",
    },
    Recipe {
        name: "redis-rb",
        instead_of: None,
        file: "program.rb",
        install: "true",
        compile: "true",
        run: "ruby program.rb",
    },
];

/// Makes the certificate usable for Jedis, as the documentation says.
const IMPORT: &str = "rm -f valkey.p12; keytool -importcert -noprompt -alias valkey -file ca.pem -keystore valkey.p12 -storepass changeit";

impl Library {
    /// Returns the command that runs the program.
    pub fn command(&self) -> Command {
        let mut words = self.run.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).current_dir(&self.place);
        command
    }
}

/// Installs the libraries, which are kept for the next run, and writes and compiles the programs.
///
/// With the certificate of an `authority`, these are the programs with the documented changes for TLS.
pub fn prepare(java: bool, authority: Option<&str>) -> Vec<Library> {
    let page = fs::read_to_string(repository().join("docs/how-to/client-libraries.md")).unwrap();
    let wanted = RECIPES.iter().filter(|it| (it.install == JAVA) == java);
    wanted
        .map(|recipe| recipe.prepare(&page, authority))
        .collect()
}

impl Recipe {
    fn prepare(&self, page: &str, authority: Option<&str>) -> Library {
        let place = shared().join("clients").join(self.name);
        fs::create_dir_all(&place).unwrap();
        if self.install == JAVA {
            fs::write(place.join("pom.xml"), pom(self.name)).unwrap();
        }
        install(&place, self.install);
        let (section, words) = self.instead_of.unwrap_or((self.name, &[]));
        let [program, changes] = blocks(page, section);
        let mut code = program.to_owned();
        if let Some(authority) = authority {
            code = changed(program, changes);
            fs::write(place.join("ca.pem"), authority).unwrap();
            if self.name == "jedis" {
                sh(&place, IMPORT);
            }
        }
        for (old, new) in words {
            assert!(code.contains(old), "{section}: no {old} to replace");
            code = code.replace(old, new);
        }
        fs::write(place.join(self.file), code).unwrap();
        sh(&place, self.compile);
        Library {
            name: self.name,
            place,
            run: self.run,
        }
    }
}

/// Runs a script that installs libraries in a directory, unless it has run there before.
pub fn install(place: &Path, script: &str) {
    fs::create_dir_all(place).unwrap();
    let mark = place.join(".installed");
    if fs::read_to_string(&mark).ok().as_deref() != Some(script) {
        sh(place, script);
        fs::write(&mark, script).unwrap();
    }
}

/// Returns the program in the section that ends with the name of the library, and its changes for TLS.
fn blocks<'a>(page: &'a str, name: &str) -> [&'a str; 2] {
    let mut sections = page.split("\n## ");
    let is_about = |section: &&str| {
        let title = section.lines().next().unwrap_or_default();
        title.to_lowercase().ends_with(&format!(": {name}"))
    };
    let section = sections.find(is_about);
    let section = section.unwrap_or_else(|| panic!("no section is about {name}"));
    let mut blocks = section.split("```").skip(1).step_by(2);
    [(); 2].map(|()| {
        let block = blocks.next().expect("a program and its changes");
        block.split_once('\n').expect("the block has lines").1
    })
}

/// Applies changes as people would: `-` removes a line, `+` adds one, and others say where.
fn changed(program: &str, changes: &str) -> String {
    let mut old = program.lines();
    let mut new = Vec::new();
    for change in changes.lines() {
        let (kind, line) = change.split_at_checked(1).unwrap_or((" ", ""));
        if kind != "+" {
            loop {
                let next = old.next();
                let next = next.unwrap_or_else(|| panic!("the program has no line {line:?}"));
                if next == line {
                    break;
                }
                new.push(next);
            }
        }
        if kind != "-" {
            new.push(line);
        }
    }
    new.extend(old);
    new.join("\n") + "\n"
}

fn pom(name: &str) -> String {
    let (group, artifact, version) = match name {
        "jedis" => ("redis.clients", "jedis", "8.0.2"),
        _ => ("io.lettuce", "lettuce-core", "7.9.0.RELEASE"),
    };
    format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>example</groupId><artifactId>example</artifactId><version>1</version>\
         <dependencies><dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version></dependency></dependencies></project>"
    )
}

fn sh(place: &Path, script: &str) {
    let output = Command::new("sh")
        .args(["-euc", script])
        .current_dir(place)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "cannot run `{script}` in {}: {errors}",
        place.display()
    );
}
