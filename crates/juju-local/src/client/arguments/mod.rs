//! The commands and their flags. Names are those of `juju`, except for `--wait`, `connect`, `handle` and `destroy`.
//!
//! This file lists the commands. Their arguments are in `details`.

mod details;

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use super::output::{Document, Format};

pub use details::{
    AddSecret, AddUnit, AttachResource, Config, DebugLog, Deploy, Exec, Expose, Handle, Refresh,
    Removal, RemoveApplication, RemoveMachine, RemoveUnit, Run, ScaleApplication, ShowSecret,
    ShowStatusLog, Status, StatusFormat, TaskFormat, TaskOptions, Trust, UpdateSecret, Wait,
    WaitFor,
};

const AFTER_HELP: &str = "\
A model lives in a state directory: --state, $JUJU_LOCAL_STATE, or one in ~/.local/state/juju-local.
The first `deploy` creates it and starts its engine in the background. `destroy` removes everything.

Try:
  juju-local deploy ./my-charm -n 3 --wait     deploy three units and wait until they are ready
  juju-local status --watch 1s                 follow the status
  juju-local run my-charm/leader ACTION        run an action
  juju-local debug-log --follow                see what the charm logs
  juju-local destroy                           remove everything";

/// Runs Juju charms on this machine without a controller. Each unit has its own address, directories and processes.
#[derive(Debug, Parser)]
#[command(name = "juju-local", version, after_help = AFTER_HELP, max_term_width = 100)]
pub struct Arguments {
    /// State directory of the model
    #[arg(
        long,
        global = true,
        env = "JUJU_LOCAL_STATE",
        value_name = "DIR",
        hide_env_values = true
    )]
    pub state: Option<PathBuf>,
    /// Another model, by the name that `models` shows
    #[arg(short, long, global = true, value_name = "NAME")]
    pub model: Option<String>,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Deploy a charm from a directory or a .charm archive
    Deploy(Deploy),
    /// Add units to an application
    AddUnit(AddUnit),
    /// Remove units
    RemoveUnit(RemoveUnit),
    /// Set the number of units of an application on Kubernetes
    ScaleApplication(ScaleApplication),
    /// Remove an application with all its units
    RemoveApplication(RemoveApplication),
    /// Upgrade a charm
    #[command(alias = "upgrade-charm")]
    Refresh(Refresh),
    /// Relate two applications
    #[command(alias = "relate")]
    Integrate {
        /// The two ends, each APPLICATION or APPLICATION:ENDPOINT; one may be the URL of an offer
        #[arg(num_args = 2, required = true, value_name = "APPLICATION[:ENDPOINT]")]
        endpoints: Vec<String>,
        /// How long to wait.
        #[command(flatten)]
        wait: Wait,
    },
    /// Offer an application's endpoints to other models
    Offer {
        /// Endpoints of one application, separated by commas
        #[arg(value_name = "APPLICATION:ENDPOINT")]
        endpoints: String,
        /// Name of the offer; otherwise the application's
        name: Option<String>,
    },
    /// Add an offer of another model to this one
    Consume {
        /// URL, such as admin/MODEL.OFFER
        offer: String,
        /// Name here; otherwise the offer's
        name: Option<String>,
    },
    /// Remove a relation
    RemoveRelation {
        /// The two ends, each APPLICATION or APPLICATION:ENDPOINT
        #[arg(num_args = 2, required = true, value_name = "APPLICATION[:ENDPOINT]")]
        endpoints: Vec<String>,
        /// Remove it at once, without running hooks
        #[arg(long)]
        force: bool,
    },
    /// Show or change an application's options
    Config(Config),
    /// Show the status of the model
    Status(Status),
    /// Wait until applications or units are active and idle
    WaitFor(WaitFor),
    /// Show a unit with its relation data
    ShowUnit {
        /// Units, such as app/0
        #[arg(required = true)]
        units: Vec<String>,
        /// Form of the output
        #[arg(long, default_value = "yaml")]
        format: Document,
    },
    /// Show the past statuses of a unit
    ShowStatusLog(ShowStatusLog),
    /// Open a shell or run a command on a unit's machine, outside of any hook
    Ssh {
        /// Unit (or APPLICATION/leader)
        unit: String,
        /// The command; a shell if none is given
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<String>,
    },
    /// Open a client on the primary of the database
    Connect(super::primary::Connect),
    /// Run an action on units
    Run(Run),
    /// Run a shell command in the hook context of units
    Exec(Exec),
    /// List an application's actions
    Actions {
        /// Application
        application: String,
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// List operations
    Operations {
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// Show an operation
    ShowOperation {
        /// Its id
        id: u64,
        /// Form of the output
        #[arg(long, default_value = "yaml")]
        format: Document,
    },
    /// Show a task
    ShowTask {
        /// Its id
        id: u64,
        /// Form of the output
        #[arg(long, default_value = "yaml")]
        format: Document,
    },
    /// Cancel tasks
    CancelTask {
        /// Their ids
        #[arg(required = true)]
        ids: Vec<u64>,
    },
    /// Retry the failed hook of units, or skip it
    #[command(alias = "resolve")]
    Resolved {
        /// Units
        #[arg(required_unless_present = "all")]
        units: Vec<String>,
        /// Every unit in error
        #[arg(long, conflicts_with = "units")]
        all: bool,
        /// Skip the hook instead of retrying it
        #[arg(long)]
        no_retry: bool,
    },
    /// Show the log of charms and agents
    DebugLog(DebugLog),
    /// Add a user secret
    AddSecret(AddSecret),
    /// Create a new revision of a user secret
    UpdateSecret(UpdateSecret),
    /// Grant applications access to a user secret
    GrantSecret {
        /// Name or URI
        secret: String,
        /// Applications
        #[arg(required = true, value_delimiter = ',')]
        applications: Vec<String>,
    },
    /// Revoke the access of applications to a user secret
    RevokeSecret {
        /// Name or URI
        secret: String,
        /// Applications
        #[arg(required = true, value_delimiter = ',')]
        applications: Vec<String>,
    },
    /// Remove a user secret
    RemoveSecret {
        /// Name or URI
        secret: String,
    },
    /// List secrets
    #[command(alias = "list-secrets")]
    Secrets {
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// Show a secret
    ShowSecret(ShowSecret),
    /// List storage
    #[command(alias = "list-storage")]
    Storage {
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// Add storage to a unit
    AddStorage {
        /// Unit
        unit: String,
        /// NAME or NAME=DIRECTIVE, such as data=1G or data=2,1G
        storage: String,
    },
    /// Attach detached storage to a unit
    AttachStorage {
        /// Unit
        unit: String,
        /// Storage ids, such as data/0
        #[arg(required = true)]
        storage: Vec<String>,
    },
    /// Detach storage from its unit; the data stays
    DetachStorage {
        /// Storage ids, such as data/0
        #[arg(required = true)]
        storage: Vec<String>,
    },
    /// Remove storage with its data
    RemoveStorage {
        /// Storage ids, such as data/0
        #[arg(required = true)]
        storage: Vec<String>,
        /// Also when it is attached
        #[arg(long)]
        force: bool,
    },
    /// List the models next to the current one
    Models {
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// List spaces
    Spaces {
        /// Form of the output
        #[arg(long, default_value = "tabular")]
        format: Format,
    },
    /// Add a space, in which every unit has another address
    AddSpace {
        /// Name
        name: String,
    },
    /// Bind endpoints of an application to other spaces
    Bind {
        /// Application
        application: String,
        /// The space of an endpoint, or of all others
        #[arg(required = true, value_name = "[ENDPOINT=]SPACE")]
        bindings: Vec<String>,
    },
    /// Mark an application as exposed; there is no firewall here
    Expose(Expose),
    /// Revert expose
    Unexpose {
        /// Application
        application: String,
    },
    /// Trust an application
    Trust(Trust),
    /// Give an application another file for a resource
    AttachResource(AttachResource),
    /// Remove machines with their units
    RemoveMachine(RemoveMachine),
    /// Print the script that completes commands and flags in a shell
    Completion {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Simulate faults and change settings, for tests (not in Juju)
    Handle {
        /// Which.
        #[command(subcommand)]
        handle: Handle,
    },
    /// End all processes and remove all files of the model
    #[command(alias = "destroy-model")]
    Destroy {
        /// Do not ask for confirmation on a terminal
        #[arg(long)]
        no_prompt: bool,
    },
    /// Run the engine in the foreground
    #[command(hide = true)]
    Engine,
    /// Start a container of a pod
    #[command(hide = true)]
    Inside {
        /// What to do
        spec: PathBuf,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_clap_definition_is_valid() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn command_lines_are_parsed() {
        for line in [
            "deploy ./charm",
            "deploy ./charm app -n 3 --wait --env A=b --config x=1 --config f.yaml --storage data=1G --trust",
            "add-unit app -n 2 --wait=5m",
            "offer app:one,two hosted",
            "consume admin/prod.hosted mine",
            "remove-unit app/0 app/1 --force --no-wait --wait",
            "run app/0 app/leader backup target=x --wait 5m --format json",
            "exec --unit app/0 -- sh -c 'echo --x'",
            "exec -a app --wait 5s hostname -f",
            "config app x=1 --reset y,z",
            "debug-log --follow -n 5 --include app/0",
            "status --watch 1s --state /tmp/x",
            "handle reboot app/0 --lose-disk",
            "handle setting lease-seconds=2",
            "show-secret --reveal name --format json",
        ] {
            let words = std::iter::once("juju-local".to_owned()).chain(shlex::split(line).unwrap());
            assert!(Arguments::try_parse_from(words).is_ok(), "{line}");
        }
        for line in [
            "",
            "deploy",
            "remove-unit",
            "run",
            "exec --unit a/0",
            "add-unit app -n x",
            "resolved",
            "offer",
            "handle variant 5",
            "remove-unit a/0 --no-wait",
        ] {
            let words = std::iter::once("juju-local").chain(line.split_whitespace());
            assert_eq!(
                Arguments::try_parse_from(words).unwrap_err().exit_code(),
                2,
                "{line}"
            );
        }
    }
}
