//! Juju's secrets: those that options name, and those that the application owns.

use juju::{
    SecretId, ToolError,
    hook_tools::{SecretContent, SecretOwner, SecretRead, SecretRef, SecretSpec},
};

use super::context::Context;

/// Why the secret that an option names cannot be used. The user of the charm has to fix it.
#[derive(Debug, thiserror::Error)]
#[error("cannot use option `{option}`: {problem}")]
pub struct SecretProblem {
    /// Name of the option.
    pub option: &'static str,
    /// What is wrong and what to do. Never contains a secret.
    pub problem: String,
}

pub(crate) fn secret_in<'a>(ctx: &'a Context, option: &str) -> Option<&'a str> {
    let value = ctx.juju.config.get(option);
    let uri = value.and_then(serde_json::Value::as_str).map(input::bare);
    uri.filter(|uri| !uri.is_empty())
}

/// Reads the secret that an option names; `None` if the option is not set.
///
/// # Errors
///
/// [`SecretProblem`] when the secret does not exist or was not granted.
pub(crate) async fn read_named(
    ctx: &Context,
    option: &'static str,
) -> anyhow::Result<Option<SecretContent>> {
    let Some(uri) = secret_in(ctx, option) else {
        return Ok(None);
    };
    let problem = |problem: String| anyhow::Error::new(SecretProblem { option, problem });
    let id: SecretId = uri
        .parse()
        .map_err(|_| problem("it is not the URI of a secret".to_owned()))?;
    let content = ctx
        .tools
        .secret_get(SecretRef::Id(&id), SecretRead::Refresh)
        .await;
    match content {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.permission_denied() => Err(problem(format!(
            "the secret was not granted: run `juju grant-secret {uri} {}`",
            ctx.juju.application
        ))),
        Err(error) if error.not_found() => Err(problem(
            "there is no such secret: run `juju add-secret` and set the option to its URI"
                .to_owned(),
        )),
        Err(error) => Err(anyhow::Error::new(error)
            .context(format!("cannot read the secret of option `{option}`"))),
    }
}

/// Replaces the content of the application's `known` secret, or creates one with this label and description.
pub(crate) async fn put_secret(
    ctx: &Context,
    known: Option<SecretId>,
    label: &str,
    description: &str,
    content: &SecretContent,
) -> Result<SecretId, ToolError> {
    let spec = SecretSpec {
        content: Some(content),
        ..SecretSpec::default()
    };
    if let Some(id) = known {
        return ctx.tools.secret_set(&id, &spec).await.map(|()| id);
    }
    let spec = SecretSpec {
        label: Some(label),
        description: Some(description),
        owner: Some(SecretOwner::Application),
        ..spec
    };
    ctx.tools.secret_add(&spec).await
}

/// Says which key of a secret is not among the `known` ones. Values are never repeated.
pub(crate) fn unknown_key(content: &SecretContent, known: &[&str]) -> Option<String> {
    let key = content
        .0
        .keys()
        .find(|key| !known.contains(&key.as_str()))?;
    let suggestion = match input::suggestion(key, known.iter().copied()) {
        none if none.is_empty() => format!("; the keys are {}", known.join(", ")),
        near => near,
    };
    Some(format!(
        "the key `{}` has no effect{suggestion}",
        super::context::shown(key)
    ))
}
