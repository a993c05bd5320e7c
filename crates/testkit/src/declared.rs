//! Users for programs outside of Juju, declared with option `users`.

use std::fs;

use crate::{
    logins,
    model::{A_UNIT, Model, SENTINEL_PORT, SERVER_PORT},
};

/// Writes the secret as people do, with a file.
pub fn declare(model: &Model, command: &str, users: &[(&str, &str)]) -> String {
    let file = model.state().join("users.yaml");
    let lines: Vec<String> = users
        .iter()
        .map(|(name, line)| format!("{name}: '{}'\n", line.replace('\'', "''")))
        .collect();
    fs::write(&file, lines.concat()).expect("the file is written");
    let printed = model.juju(&[command, "app-users", "--file", &file.display().to_string()]);
    printed.trim().to_owned()
}

/// Waits until all servers and Sentinels accept a login, or none does.
pub fn everywhere(model: &Model, user: &str, password: &str, accepted: bool) {
    let ports = [SERVER_PORT, SENTINEL_PORT];
    logins::wait(model, A_UNIT * 2, &ports, &[[user, password]], accepted);
}
