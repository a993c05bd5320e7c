//! Certificates that another application issues, through the relation `client-certificates`.
//!
//! Each unit writes its request to its own databag. The issuer answers all units in one list, immediately, after days, or
//! never.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use anyhow::Context as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tracing::info;

use crate::{
    apply::PRIVATE,
    certificate::{self, Certificate},
    context::{Context, shown, unix_now},
    limits::REPLACEMENT_SECONDS,
    observe::{SecretProblem, read_named},
};
use planner::peer_data::Databag;
use workload::{Backend as _, Workload, machine};

/// The endpoint in the charm's metadata.
const ENDPOINT: &str = "client-certificates";

/// Code with which an issuer refuses a request because it contains addresses. Public authorities do.
const NO_ADDRESSES: u64 = 101;

/// What is wrong with a secret that holds no key.
const KEY_PROBLEM: &str = "its `private-key` has to be a private key in PEM format without a password, of type RSA, P-256, P-384 or Ed25519";

/// The application that issues certificates, and what it has written.
pub struct Issuer {
    relation: String,
    /// Name of the application.
    pub application: String,
    answers: Vec<Answer>,
    refusals: Vec<Refusal>,
}

/// An issued certificate. All texts are in PEM format.
#[derive(Debug, Deserialize)]
struct Answer {
    certificate: String,
    #[serde(rename = "certificate_signing_request")]
    request: String,
    ca: String,
    #[serde(default)]
    chain: Option<Vec<String>>,
    #[serde(default)]
    revoked: Option<bool>,
}

/// A request that the issuer refuses.
#[derive(Debug, Deserialize)]
struct Refusal {
    #[serde(rename = "csr")]
    request: String,
    error: Reason,
}

#[derive(Debug, Deserialize)]
struct Reason {
    code: u64,
    #[serde(default)]
    message: Option<String>,
}

/// The request of this unit. The file with it also contains the key.
#[derive(Serialize, Deserialize)]
struct Request {
    /// Juju's id of the relation. Another issuer may accept what the last one refused.
    relation: String,
    hosts: BTreeSet<String>,
    key: String,
    /// Whether a person has chosen the key.
    #[serde(default)]
    is_chosen: bool,
    /// The request in PEM format.
    text: String,
    /// Since when the certificate is revoked, in seconds since 1970.
    #[serde(default)]
    revoked_since: Option<u64>,
}

impl Request {
    async fn write(&self, workload: &Workload) -> anyhow::Result<()> {
        let path = workload.layout().certificate_request();
        let text = serde_json::to_vec(self)?;
        Ok(workload.write(&path, &text, PRIVATE).await?)
    }
}

/// Returns the key from option `tls-client-private-key`; `None` if the option is not set.
///
/// While its secret cannot be used, the key of the `known` request stays in use.
async fn chosen_key(ctx: &mut Context, known: Option<&Request>) -> anyhow::Result<Option<String>> {
    let option = "tls-client-private-key";
    let key = match read_named(ctx, option).await {
        Ok(None) => return Ok(None),
        Ok(Some(secret)) => {
            let key = secret
                .get("private-key")
                .and_then(certificate::private_key_in);
            let problem = KEY_PROBLEM.to_owned();
            key.ok_or_else(|| SecretProblem { option, problem }.into())
        }
        Err(error) => Err(error),
    };
    match key {
        Err(error) if error.is::<SecretProblem>() => {
            ctx.rejected_options.push(format!("{error:#}"));
            let known = known.map(|known| known.key.clone());
            known.context("a certificate needs a private key").map(Some)
        }
        key => key.map(Some),
    }
}

/// Reads a list, except for the entries that do not fit: they belong to other units or to a newer issuer.
fn list<T: DeserializeOwned>(bag: &Databag, key: &str) -> Vec<T> {
    let text = bag.get(key).map_or("[]", String::as_str);
    let all: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
    let fitting = all.into_iter().map(serde_json::from_value);
    fitting.filter_map(Result::ok).collect()
}

/// Returns the related issuer, if there is one.
///
/// # Errors
///
/// When a hook tool fails.
pub async fn find(ctx: &Context) -> anyhow::Result<Option<Issuer>> {
    if ctx.juju.is_related(ENDPOINT) == Some(false) {
        return Ok(None);
    }
    let relations = ctx.tools.relation_ids(ENDPOINT).await?;
    let Some(relation) = relations.into_iter().next() else {
        return Ok(None);
    };
    let application = ctx.tools.relation_list_app(&relation).await?;
    let bag = ctx.tools.relation_get_app(&relation, &application).await?;
    Ok(Some(Issuer {
        relation,
        application,
        answers: list(&bag, "certificates"),
        refusals: list(&bag, "request_errors"),
    }))
}

impl Issuer {
    /// Returns the certificates of the authorities that clients have to trust.
    pub fn authorities(&self) -> impl Iterator<Item = &str> {
        self.answers.iter().map(|answer| answer.ca.trim())
    }

    /// Returns the authority of the certificate that a server has, `served`, if this issuer lists it.
    #[must_use]
    pub fn authority_of(&self, served: &str) -> Option<&str> {
        let is_served = |answer: &&Answer| {
            let certificate = answer.certificate.trim();
            !certificate.is_empty() && served.contains(certificate)
        };
        let answer = self.answers.iter().find(is_served)?;
        Some(answer.ca.trim())
    }

    /// Returns whether the leader has told related applications to trust this issuer.
    #[must_use]
    pub fn is_trusted(&self, ctx: &Context) -> bool {
        let told = ctx.juju.app.tls.as_ref();
        told.is_some_and(|told| self.authorities().all(|one| told.others.contains(one)))
    }

    /// Returns the certificate for the local server with its key; `None` as long as there is no answer.
    ///
    /// Asks for a certificate if there is no request for these `hosts`, or if the certificate that the server has,
    /// `served`, needs to be renewed.
    ///
    /// # Errors
    ///
    /// When the issuer refuses the request or has revoked the certificate, or a hook tool fails.
    pub async fn certificate(
        &self,
        ctx: &mut Context,
        hosts: &BTreeSet<String>,
        served: &str,
    ) -> anyhow::Result<Option<String>> {
        let workload = ctx.workload.clone().context("there is no storage")?;
        let path = workload.layout().certificate_request();
        let is_name = |host: &&String| host.parse::<IpAddr>().is_err();
        let names: BTreeSet<String> = hosts.iter().filter(is_name).cloned().collect();
        let known = workload.read(&path).await?.unwrap_or_default();
        let known: Option<Request> = serde_json::from_slice(&known).ok();
        let key = chosen_key(ctx, known.as_ref()).await?;
        let mut wanted = hosts;
        let fits = |known: &Request| {
            let is_current = known.hosts == *hosts || known.hosts == names;
            let has_key = match &key {
                Some(key) => known.key == *key,
                None => !known.is_chosen,
            };
            is_current && has_key && known.relation == self.relation
        };
        if let Some(mut known) = known.filter(fits) {
            let is_this = |request: &str| request.trim() == known.text;
            let answer = self.answers.iter().find(|it| is_this(&it.request));
            let refusal = self.refusals.iter().find(|it| is_this(&it.request));
            match (answer, refusal) {
                (Some(answer), _) => {
                    let others: Vec<&str> =
                        answer.chain.iter().flatten().map(String::as_str).collect();
                    let text = known.key.clone()
                        + &certificate::chain(&answer.certificate, &others)
                            .with_context(|| format!("{} sent no certificate", self.application))?;
                    let now = machine::now();
                    let is_due = Certificate::read(&text).is_none_or(|it| it.is_due(now));
                    let is_revoked = answer.revoked == Some(true);
                    if is_revoked != known.revoked_since.is_some() {
                        known.revoked_since = is_revoked.then(unix_now);
                        known.write(&workload).await?;
                    }
                    // Issuers that change their own certificate revoke all others, and soon replace them.
                    let since = known.revoked_since.unwrap_or_default();
                    let is_accepted = !is_revoked
                        || text == served && unix_now() < since.saturating_add(REPLACEMENT_SECONDS);
                    if is_accepted && (text != served || !is_due) {
                        return Ok(Some(text));
                    }
                    anyhow::ensure!(
                        is_accepted || is_due,
                        "{} has revoked the certificate and sent no new one; the server keeps it until then",
                        self.application
                    );
                    if known.hosts == names {
                        wanted = &names;
                    }
                }
                (None, Some(refusal)) => {
                    let can_do_without = known.hosts != names && !names.is_empty();
                    if refusal.error.code != NO_ADDRESSES || !can_do_without {
                        let why = refusal.error.message.as_deref();
                        let why = shown(why.unwrap_or("no reason given"));
                        anyhow::bail!("{} issues no certificate: {why}", self.application);
                    }
                    wanted = &names;
                }
                (None, None) => {
                    self.ask(ctx, &known).await?;
                    return Ok(None);
                }
            }
        }
        let (is_chosen, name) = (key.is_some(), ctx.juju.me.as_str());
        let (key, request) = certificate::request(name, wanted, key, machine::now())?;
        let request = Request {
            relation: self.relation.clone(),
            hosts: wanted.clone(),
            key,
            is_chosen,
            text: request.trim().to_owned(),
            revoked_since: None,
        };
        request.write(&workload).await?;
        self.ask(ctx, &request).await?;
        info!(issuer = self.application, "Asked for a certificate");
        Ok(None)
    }

    /// Writes the request to this unit's databag. The former one disappears, and with it the former certificate in the
    /// issuer's list.
    async fn ask(&self, ctx: &Context, request: &Request) -> anyhow::Result<()> {
        let all = json!([{ "certificate_signing_request": request.text, "ca": false }]);
        let bag = BTreeMap::from([("certificate_signing_requests".to_owned(), all.to_string())]);
        Ok(ctx.tools.relation_set(&self.relation, &bag).await?)
    }
}
