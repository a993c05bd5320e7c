//! Certificates that another application issues, through the relation `client-certificates`.
//!
//! Each unit writes its request to its own databag. The issuer answers all units in one list, immediately, after days, or
//! never.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tracing::info;

use crate::unit::secrets::unknown_key;
use crate::unit::{
    context::{Context, PRIVATE, shown, unix_now},
    limits::REPLACEMENT_SECONDS,
    note::Note,
    secrets::{SecretProblem, read_named},
};
use juju::Event;
use planner::peer_data::Databag;
use workload::{Backend as _, Workload, machine};

use super::{
    certificate::{self, KeyKind},
    term::{self, Term},
    wish::{self, Objection, Wish},
};

/// The endpoint in the charm's metadata.
const ENDPOINT: &str = "client-certificates";

/// The option with which requests contain only the hosts that a person has chosen.
const ONLY_CHOSEN: &str = "certificate-extra-sans-only";

/// Time that related applications get to trust another authority before a server uses it, in seconds.
///
/// The interface has no acknowledgement. Juju runs their hook within seconds, unless another one runs on their machine,
/// and then they have to pass the certificate on to their program.
const NOTICE_SECONDS: u64 = 60;

/// What is wrong with a secret that holds no key.
const KEY_PROBLEM: &str = "its `private-key` has to be a private key in PEM format without a password, of type RSA, P-256, P-384 or Ed25519";

/// The application that issues certificates, and what it has written.
pub struct Issuer {
    relation: String,
    /// Name of the application.
    pub application: String,
    answers: Vec<Issued>,
    refusals: Vec<Refusal>,
}

/// An issued certificate. All texts are in PEM format.
#[derive(Debug, Deserialize)]
struct Issued {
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
    error: Objection,
}

/// How far the certificate for the local server is.
pub enum Progress {
    /// The issuer has not answered.
    Awaited,
    /// Related applications may not have heard of its authority yet.
    Announcing,
    /// The file for the server, with the key and the certificates.
    Ready(String),
}

/// The request of this unit. The file with it also contains the key.
#[derive(Serialize, Deserialize)]
struct SigningRequest {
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
    /// Since when related applications are told to trust the authority of the answer, in seconds since 1970.
    #[serde(default)]
    announced_since: Option<u64>,
    /// When the request was made, in seconds since 1970. Earlier releases wrote neither this nor the kind of key.
    #[serde(default)]
    asked_at: Option<i64>,
    /// The kind of key, if the charm has created it.
    #[serde(default)]
    key_kind: Option<KeyKind>,
}

/// Returns the times, in seconds since 1970, at which this unit stops waiting for something about its request.
pub async fn deadlines(workload: &Workload) -> Vec<i64> {
    let Ok(Some(request)) = SigningRequest::read(workload).await else {
        return Vec::new();
    };
    let waits = [
        (request.revoked_since, REPLACEMENT_SECONDS),
        (request.announced_since, NOTICE_SECONDS),
    ];
    let end = |(since, wait): (Option<u64>, u64)| since?.saturating_add(wait).try_into().ok();
    waits.into_iter().filter_map(end).collect()
}

impl SigningRequest {
    /// Reads the request; `None` if there is none, or it is damaged.
    async fn read(workload: &Workload) -> anyhow::Result<Option<Self>> {
        let path = workload.layout().certificate_request();
        let text = workload.read(&path).await?.unwrap_or_default();
        Ok(serde_json::from_slice(&text).ok())
    }

    /// Returns what was asked for.
    fn wish(&self) -> Wish {
        Wish {
            hosts: self.hosts.clone(),
            key: (!self.is_chosen).then(|| self.key_kind.unwrap_or(KeyKind::P256)),
        }
    }

    /// Returns whether related applications have had the time to trust `authority`, or need none.
    async fn has_given_notice(
        &mut self,
        ctx: &Context,
        workload: &Workload,
        authority: &str,
    ) -> anyhow::Result<bool> {
        let committed = &ctx.juju.app;
        let announced = committed.tls.as_ref().and_then(|it| it.announced.as_ref());
        let Some(announced) = announced.filter(|_| !committed.client_users.is_empty()) else {
            return Ok(true);
        };
        let peers = ctx.juju.peers.values().map(|peer| &peer.data);
        let mut units = peers.chain([&ctx.juju.mine]);
        if units.any(|unit| unit.issued_by.as_deref() == Some(authority)) {
            return Ok(true);
        }
        let is_told = announced.contains(authority);
        if is_told != self.announced_since.is_some() {
            self.announced_since = is_told.then(unix_now);
            self.write(workload).await?;
        }
        // The wait also ends if the clock was set back.
        let has_passed = |since: u64| since.abs_diff(unix_now()) >= NOTICE_SECONDS;
        Ok(self.announced_since.is_some_and(has_passed))
    }

    async fn write(&self, workload: &Workload) -> anyhow::Result<()> {
        let path = workload.layout().certificate_request();
        let text = serde_json::to_vec(self)?;
        Ok(workload.write(&path, &text, PRIVATE).await?)
    }
}

/// Returns the key from option `tls-client-private-key`; `None` if the option is not set.
///
/// While its secret cannot be used, the key of the `known` request stays in use.
async fn chosen_key(
    ctx: &Context,
    known: Option<&SigningRequest>,
    notes: &mut Vec<Note>,
) -> anyhow::Result<Option<String>> {
    let option = "tls-client-private-key";
    let key = match read_named(ctx, option).await {
        Ok(None) => return Ok(None),
        Ok(Some(secret)) => {
            let unknown = unknown_key(&secret, &["private-key"]);
            notes.extend(unknown.map(|it| Note::problem(format!("option `{option}`: {it}"))));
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
            notes.push(Note::rejected(format!("{error:#}")));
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
    // Juju lists a relation until its last hook has ended, and sends no event then.
    let ends = matches!(ctx.env.event(), Event::RelationBroken(it) if it.endpoint == ENDPOINT);
    if ends || ctx.juju.is_related(ENDPOINT) == Some(false) {
        return Ok(None);
    }
    let relations = ctx.tools.relation_ids(ENDPOINT).await?;
    let Some(relation) = relations.into_iter().next() else {
        return Ok(None);
    };
    let read = async {
        let application = ctx.tools.relation_list_app(&relation).await?;
        let bag = ctx.tools.relation_get_app(&relation, &application).await?;
        Ok::<_, juju::ToolError>((application, bag))
    };
    let (application, bag) = match read.await {
        // The relation was removed by force.
        Err(error) if error.not_found() => return Ok(None),
        read => read?,
    };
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
        let is_served = |answer: &&Issued| {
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

    /// Returns how far the certificate for the local server is.
    ///
    /// Asks for a certificate if there is no request for these `hosts`, or if the certificate that the server has,
    /// `served`, needs to be renewed. `chosen` are those of the hosts that a person has named.
    ///
    /// # Errors
    ///
    /// When the issuer refuses the request or has sent nothing that can be used, or a hook tool fails.
    pub async fn certificate(
        &self,
        ctx: &Context,
        [hosts, chosen]: [&BTreeSet<String>; 2],
        served: &str,
        notes: &mut Vec<Note>,
    ) -> anyhow::Result<Progress> {
        let workload = ctx.workload.clone().context("there is no storage")?;
        let known = SigningRequest::read(&workload).await?;
        let key = chosen_key(ctx, known.as_ref(), notes).await?;
        let is_narrow = ctx.juju.config.get(ONLY_CHOSEN).and_then(Value::as_bool) == Some(true);
        let hosts = if is_narrow { chosen } else { hosts };
        anyhow::ensure!(
            !hosts.is_empty(),
            "option `{ONLY_CHOSEN}` needs a name in option `certificate-extra-sans`"
        );
        let known = known.filter(|known| known.relation == self.relation);
        let kind = known.as_ref().and_then(|known| known.key_kind);
        let mut wish = Wish {
            hosts: hosts.clone(),
            key: key.is_none().then(|| kind.unwrap_or(KeyKind::Rsa)),
        };
        let fits = |known: &SigningRequest| {
            let is_current = known.hosts == *hosts || known.hosts == wish::names(hosts);
            let has_key = match &key {
                Some(key) => known.key == *key,
                None => !known.is_chosen,
            };
            is_current && has_key
        };
        if let Some(mut known) = known.filter(fits) {
            let is_this = |request: &str| request.trim() == known.text;
            let answer = self.answers.iter().find(|it| is_this(&it.request));
            let refusal = self.refusals.iter().find(|it| is_this(&it.request));
            match (answer, refusal) {
                (Some(answer), _) => {
                    let found = self.judge(ctx, &workload, &mut known, answer, served);
                    if let Some(progress) = found.await? {
                        return Ok(progress);
                    }
                    wish = known.wish();
                }
                // Earlier releases asked in a form that many issuers refuse.
                (None, Some(_)) if known.asked_at.is_none() => {}
                (None, Some(Refusal { error, .. })) => {
                    wish = known.wish().after(error).with_context(|| {
                        let why = shown(error.text());
                        format!("{} issues no certificate: {why}", self.application)
                    })?;
                }
                (None, None) => {
                    self.ask(ctx, &known).await?;
                    return Ok(Progress::Awaited);
                }
            }
        }
        let key = match key {
            Some(key) => key,
            None => wish.key.unwrap_or(KeyKind::Rsa).create()?,
        };
        let (name, now) = (wish.common_name(chosen), machine::now());
        let text = certificate::request(name, &wish.hosts, &key, now)?;
        let request = SigningRequest {
            relation: self.relation.clone(),
            hosts: wish.hosts,
            key,
            is_chosen: wish.key.is_none(),
            text: text.trim().to_owned(),
            revoked_since: None,
            announced_since: None,
            asked_at: Some(now.as_second()),
            key_kind: wish.key,
        };
        request.write(&workload).await?;
        self.ask(ctx, &request).await?;
        info!(issuer = self.application, "Asked for a certificate");
        Ok(Progress::Awaited)
    }

    /// Returns what the `answer` to the `known` request is good for; `None` if it is time for the next request.
    async fn judge(
        &self,
        ctx: &Context,
        workload: &Workload,
        known: &mut SigningRequest,
        answer: &Issued,
        served: &str,
    ) -> anyhow::Result<Option<Progress>> {
        let name = &self.application;
        let others: Vec<&str> = answer.chain.iter().flatten().map(String::as_str).collect();
        let chain = certificate::chain(&answer.certificate, &others).unwrap_or_default();
        let text = term::heading(known.asked_at) + &known.key + &chain;
        let term = Term::read(&text).with_context(|| format!("{name} sent no certificate"))?;
        let now = machine::now().as_second();
        let is_revoked = answer.revoked == Some(true);
        if is_revoked != known.revoked_since.is_some() {
            known.revoked_since = is_revoked.then(unix_now);
            known.write(workload).await?;
        }
        let (is_served, is_retired) = (text == served, now >= term.retires_at());
        if now >= term.renews_at() && (is_served || is_revoked || is_retired) {
            return Ok(None);
        }
        // Issuers that change their own certificate revoke all others, and soon replace them.
        let since = known.revoked_since.unwrap_or_default();
        anyhow::ensure!(
            !is_revoked || is_served && unix_now() < since.saturating_add(REPLACEMENT_SECONDS),
            "{name} has revoked the certificate and sent no new one; the server keeps it until then"
        );
        anyhow::ensure!(
            !is_retired,
            "the certificate from {name}, or that of its authority, has expired"
        );
        anyhow::ensure!(
            is_served || now >= term.begins,
            "the certificate from {name} is not valid yet; compare the clocks"
        );
        let authority = answer.ca.trim();
        let is_ready = is_served || known.has_given_notice(ctx, workload, authority).await?;
        Ok(Some(if is_ready {
            Progress::Ready(text)
        } else {
            Progress::Announcing
        }))
    }

    /// Writes the request to this unit's databag. The former one disappears, and with it the former certificate in the
    /// issuer's list.
    async fn ask(&self, ctx: &Context, request: &SigningRequest) -> anyhow::Result<()> {
        let all = json!([{ "certificate_signing_request": request.text, "ca": false }]);
        let bag = BTreeMap::from([("certificate_signing_requests".to_owned(), all.to_string())]);
        Ok(ctx.tools.relation_set(&self.relation, &bag).await?)
    }
}
