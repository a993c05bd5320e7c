//! Hook tools for secrets. Contents are passed to the tools in a private file, never as an argument.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write as _;

use serde::Deserialize;

use super::{HookTools, ToolError};
use crate::names::{SecretId, UnitName};

/// The content of a secret. Its values do not appear in debug output.
///
/// A key has at least three characters and consists of lower-case letters, digits and single hyphens.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct SecretContent(pub BTreeMap<String, String>);

impl SecretContent {
    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

impl fmt::Debug for SecretContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for SecretContent {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        Self(
            pairs
                .into_iter()
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
        )
    }
}

/// The owner of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecretOwner {
    /// The application. Only its leader may create and change the secret.
    Application,
    /// This unit. Juju removes the secret together with the unit.
    Unit,
}

/// How often Juju asks the charm to rotate a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rotation {
    /// Never.
    Never,
    /// Every hour.
    Hourly,
    /// Every day.
    Daily,
    /// Every week.
    Weekly,
    /// Every month.
    Monthly,
    /// Every quarter.
    Quarterly,
    /// Every year.
    Yearly,
}

impl Rotation {
    fn as_str(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::Hourly => "hourly",
            Self::Daily => "daily",
            Self::Weekly => "weekly",
            Self::Monthly => "monthly",
            Self::Quarterly => "quarterly",
            Self::Yearly => "yearly",
        }
    }
}

/// The properties of a secret to create or change. Missing ones stay unchanged, or get Juju's defaults.
#[derive(Debug, Clone, Default)]
pub struct SecretSpec<'a> {
    /// The content. Required for a new secret.
    pub content: Option<&'a SecretContent>,
    /// The owner's label.
    pub label: Option<&'a str>,
    /// A description for people.
    pub description: Option<&'a str>,
    /// When the revision expires: a duration such as `24h`, or a time in the format of RFC 3339.
    pub expire: Option<&'a str>,
    /// How often Juju asks for a rotation.
    pub rotate: Option<Rotation>,
    /// The owner; the application if not given.
    pub owner: Option<SecretOwner>,
}

/// Identifies a secret.
#[derive(Debug, Clone, Copy)]
pub enum SecretRef<'a> {
    /// By its id.
    Id(&'a SecretId),
    /// By the label that this unit gave it.
    Label(&'a str),
    /// By its id. The secret also gets this label for later calls.
    Named(&'a SecretId, &'a str),
}

/// The revision of a secret to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SecretRead {
    /// The revision that this unit tracks.
    #[default]
    Tracked,
    /// The latest revision, which this unit tracks from now on.
    Refresh,
    /// The latest revision, without tracking it.
    Peek,
}

/// From whom access to a secret is revoked.
#[derive(Debug, Clone, Copy)]
pub enum Revoke<'a> {
    /// All units on a relation.
    Relation(&'a str),
    /// An application.
    Application(&'a str),
    /// A unit.
    Unit(&'a UnitName),
}

/// The metadata of a secret, available to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct SecretInfo {
    /// The id of the secret.
    #[serde(skip)]
    pub id: Option<SecretId>,
    /// The latest revision.
    pub revision: u32,
    /// The owner's label.
    #[serde(default)]
    pub label: String,
    /// `application` or `unit`.
    #[serde(default)]
    pub owner: String,
    /// A description for people.
    #[serde(default)]
    pub description: String,
    /// How often Juju asks for a rotation.
    #[serde(default)]
    pub rotation: String,
}

impl HookTools {
    /// Creates a secret and returns its id. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] for an invalid key, or if this unit is not the leader and the application is
    /// the owner. [`ToolError::PrivateFile`] if the temporary file with the content cannot be written.
    pub async fn secret_add(&self, spec: &SecretSpec<'_>) -> Result<SecretId, ToolError> {
        const TOOL: &str = "secret-add";
        let printed = self.write_secret(TOOL, None, spec).await?;
        let printed = String::from_utf8(printed).map_err(|_| ToolError::NotText { tool: TOOL })?;
        printed
            .trim()
            .parse()
            .map_err(|_| ToolError::NotASecret { tool: TOOL })
    }

    /// Changes a secret. Equal content does not create a new revision. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// Like [`HookTools::secret_add`].
    pub async fn secret_set(&self, id: &SecretId, spec: &SecretSpec<'_>) -> Result<(), ToolError> {
        self.write_secret("secret-set", Some(id), spec)
            .await
            .map(drop)
    }

    /// Reads the content of a secret.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the secret does not exist ([`ToolError::not_found`])
    /// or was not granted ([`ToolError::permission_denied`]).
    pub async fn secret_get(
        &self,
        secret: SecretRef<'_>,
        read: SecretRead,
    ) -> Result<SecretContent, ToolError> {
        let mut args = vec!["--format=json"];
        args.extend(match read {
            SecretRead::Tracked => None,
            SecretRead::Refresh => Some("--refresh"),
            SecretRead::Peek => Some("--peek"),
        });
        args.extend(reference(&secret));
        self.json("secret-get", &args).await
    }

    /// Returns the metadata of a secret that this unit owns. Does not read its content.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if the secret does not exist or this unit does not own it.
    pub async fn secret_info_get(&self, secret: SecretRef<'_>) -> Result<SecretInfo, ToolError> {
        const TOOL: &str = "secret-info-get";
        let mut args = vec!["--format=json"];
        args.extend(reference(&secret));
        let found: BTreeMap<SecretId, SecretInfo> = self.json(TOOL, &args).await?;
        let (id, info) = found
            .into_iter()
            .next()
            .ok_or(ToolError::NotASecret { tool: TOOL })?;
        Ok(SecretInfo {
            id: Some(id),
            ..info
        })
    }

    /// Returns the id of the secret that this unit owns under `label`, if there is one.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails for another reason than a missing secret.
    pub async fn secret_with_label(&self, label: &str) -> Result<Option<SecretId>, ToolError> {
        match self.secret_info_get(SecretRef::Label(label)).await {
            Ok(info) => Ok(info.id),
            Err(error) if error.not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists the secrets of this unit, and those of the application if this unit is the leader.
    ///
    /// # Errors
    ///
    /// [`ToolError`] if the tool fails.
    pub async fn secret_ids(&self) -> Result<Vec<SecretId>, ToolError> {
        let found: Option<Vec<SecretId>> = self.json("secret-ids", &["--format=json"]).await?;
        Ok(found.unwrap_or_default())
    }

    /// Grants the remote application of a relation access to a secret, or only one of its units if given.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if this unit does not own the secret or the relation does not exist any more.
    pub async fn secret_grant(
        &self,
        id: &SecretId,
        relation: &str,
        unit: Option<&UnitName>,
    ) -> Result<(), ToolError> {
        let unit = unit.map(ToString::to_string);
        let mut args = vec![id.as_str(), "-r", relation];
        args.extend(
            unit.as_deref()
                .map(|unit| ["--unit", unit])
                .into_iter()
                .flatten(),
        );
        self.call("secret-grant", &args).await
    }

    /// Revokes access to a secret.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if this unit does not own the secret.
    pub async fn secret_revoke(&self, id: &SecretId, from: Revoke<'_>) -> Result<(), ToolError> {
        let name;
        let (flag, whom) = match from {
            Revoke::Relation(relation) => ("-r", relation),
            Revoke::Application(application) => ("--app", application),
            Revoke::Unit(unit) => {
                name = unit.to_string();
                ("--unit", name.as_str())
            }
        };
        self.call("secret-revoke", &[id.as_str(), flag, whom]).await
    }

    /// Deletes a secret or one of its revisions. Takes effect when the hook succeeds.
    ///
    /// # Errors
    ///
    /// [`ToolError::Failed`] if this unit does not own the secret.
    pub async fn secret_remove(
        &self,
        id: &SecretId,
        revision: Option<u32>,
    ) -> Result<(), ToolError> {
        let revision = revision.map(|revision| revision.to_string());
        let mut args = vec![id.as_str()];
        args.extend(
            revision
                .as_deref()
                .map(|revision| ["--revision", revision])
                .into_iter()
                .flatten(),
        );
        self.call("secret-remove", &args).await
    }

    async fn write_secret(
        &self,
        tool: &'static str,
        id: Option<&SecretId>,
        spec: &SecretSpec<'_>,
    ) -> Result<Vec<u8>, ToolError> {
        let mut args: Vec<&str> = id.map(SecretId::as_str).into_iter().collect();
        let owner = spec.owner.map(|owner| match owner {
            SecretOwner::Application => "application",
            SecretOwner::Unit => "unit",
        });
        for (flag, value) in [
            ("--label", spec.label),
            ("--description", spec.description),
            ("--expire", spec.expire),
            ("--rotate", spec.rotate.map(Rotation::as_str)),
            ("--owner", owner),
        ] {
            args.extend(value.map(|value| [flag, value]).into_iter().flatten());
        }
        // The temporary file has mode 0600, and is deleted at the end of this function, after the tool has ended.
        let file = spec.content.map(private_file).transpose();
        let file = file.map_err(|source| ToolError::PrivateFile { tool, source })?;
        let path = file
            .as_ref()
            .map(|file| file.path().to_string_lossy().into_owned());
        args.extend(
            path.as_deref()
                .map(|path| ["--file", path])
                .into_iter()
                .flatten(),
        );
        self.run(tool, &args, None).await
    }
}

/// Returns the arguments that identify a secret.
fn reference<'a>(secret: &SecretRef<'a>) -> Vec<&'a str> {
    match *secret {
        SecretRef::Id(id) => vec![id.as_str()],
        SecretRef::Label(label) => vec!["--label", label],
        SecretRef::Named(id, label) => vec![id.as_str(), "--label", label],
    }
}

/// Writes the content as JSON, which is valid YAML, to a temporary file that only this user can read.
fn private_file(content: &SecretContent) -> std::io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix(".secret-").tempfile()?;
    serde_json::to_writer(&mut file, &content.0)?;
    file.flush()?;
    Ok(file)
}
