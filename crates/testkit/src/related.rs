//! Applications that are related through `valkey-client`, with the library that charms use for it.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use serde_json::Value;

use crate::{
    model::{A_UNIT, Model},
    programs::repository,
    python_charm,
    wire::Wire,
};

/// Libraries of the test charm: the one that applications use for this interface.
const LIBRARIES: [&str; 2] = ["ops==3.9.0", "dpcharmlibs-interfaces==1.2.2"];

/// Timeout of connections and replies.
const ANSWER: Duration = Duration::from_secs(2);

/// What an application got from the relation.
#[derive(Debug, Clone)]
pub struct Given {
    /// Name of its user.
    pub user: String,
    /// Password of its user.
    pub password: String,
    /// Address and port of the primary.
    pub endpoints: String,
    /// Whether it has to connect with TLS.
    pub tls: String,
    /// Certificates to trust, in PEM format.
    pub authority: String,
    /// When the hook began that was told.
    pub told: SystemTime,
    /// User and password of each request, separated by a space, by the keys that it asks for.
    pub logins: BTreeMap<String, String>,
}

/// Deploys an application and relates it to Valkey.
pub fn deploy(model: &Model, name: &str, options: &[&str]) {
    deploy_from(model, name, options, "valkey:valkey-client");
}

/// Deploys an application and relates it to an endpoint or offer.
pub fn deploy_from(model: &Model, name: &str, options: &[&str], valkey: &str) {
    let charm = python_charm::prepare(&repository().join("tests/charms/client"), &LIBRARIES);
    let place = charm.place.display().to_string();
    let python = format!("CLIENT_PYTHON={}", charm.interpreter);
    let mut arguments = vec!["deploy", &place, name, "--env", &python];
    for option in options {
        arguments.extend(["--config", option]);
    }
    model.juju(&arguments);
    model.juju(&["integrate", &format!("{name}:valkey"), valkey]);
}

/// Returns what an application shows in its status.
///
/// # Errors
///
/// The unit's status, if it has no user yet.
pub fn given(model: &Model, application: &str) -> Result<Given, String> {
    let status = model.status();
    let units = status["applications"][application]["units"].as_object();
    let unit = units
        .and_then(|units| units.values().next())
        .ok_or("it has no unit")?;
    let message = unit["workload-status"]["message"].as_str().unwrap_or("");
    let shown: Value =
        serde_json::from_str(message).map_err(|_| format!("{application} shows {unit}"))?;
    let text = |name: &str| shown[name].as_str().unwrap_or_default().to_owned();
    Ok(Given {
        user: text("user"),
        password: text("password"),
        endpoints: text("endpoints"),
        tls: text("tls"),
        logins: serde_json::from_value(shown["logins"].clone()).unwrap_or_default(),
        authority: text("authority"),
        told: SystemTime::UNIX_EPOCH
            + Duration::from_secs_f64(shown["begun"].as_f64().unwrap_or_default()),
    })
}

/// Waits until an application has a user.
pub fn wait_for_login(model: &Model, application: &str) -> Given {
    let what = format!("{application} gets a user");
    model.wait_until(&what, A_UNIT * 2, || given(model, application))
}

/// Waits until the hooks of an application have ended, because they would delay the next one.
pub fn wait_until_idle(model: &Model, application: &str) {
    let mut idle = 0;
    model.wait_until("the application is idle", A_UNIT * 2, || {
        let unit =
            &model.status()["applications"][application]["units"][format!("{application}/0")];
        let agent = unit["juju-status"]["current"].as_str().unwrap_or_default();
        idle = if agent == "idle" { idle + 1 } else { 0 };
        (idle > 10).then_some(()).ok_or_else(|| agent.to_owned())
    });
}

impl Given {
    /// Returns what the request for some keys got, if the application makes several.
    #[must_use]
    pub fn of_request(&self, resource: &str) -> Option<Self> {
        let (user, password) = self.logins.get(resource)?.split_once(' ')?;
        Some(Self {
            user: user.to_owned(),
            password: password.to_owned(),
            ..self.clone()
        })
    }

    /// Connects to a server or Sentinel as the application's user.
    ///
    /// # Errors
    ///
    /// When nothing answers, or the login is refused.
    pub fn connect(&self, at: SocketAddr) -> io::Result<Wire> {
        Wire::connect(at, &self.user, &self.password, ANSWER)
    }

    /// Connects to the primary that the application knows.
    ///
    /// # Errors
    ///
    /// When nothing answers, or the login is refused.
    pub fn primary(&self) -> io::Result<Wire> {
        self.connect(self.endpoints.parse().map_err(io::Error::other)?)
    }
}
