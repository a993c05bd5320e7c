//! Reads and writes the objects of one folder. Every request has a time limit and is repeated for a while.

use std::{
    collections::BTreeMap,
    error::Error,
    ops::Range,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use object_store::{
    Attribute, BackoffConfig, Certificate, ClientOptions, GetOptions, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt as _, PutMode, PutMultipartOptions, RetryConfig,
    aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential, Checksum},
    azure::MicrosoftAzureBuilder,
    client::{HttpConnector as _, ReqwestConnector},
    gcp::GoogleCloudStorageBuilder,
    multipart::{MultipartStore, PartId},
    path::Path,
};
use serde::Serialize;
use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};

use crate::{
    Location, Provider,
    limits::{
        CHANGE_SPACING, CONNECT_LIMIT, LIST_LIMIT, OUTAGE_LIMIT, PART_BYTES, PARTS_PLANNED,
        REQUEST_LIMIT, RETRIES, RETRY_LIMIT, RETRY_PAUSE_MAX, RETRY_PAUSE_MIN,
    },
    location::REGION_DEFAULT,
    ranges::Connector,
};

/// Why a request failed. The texts are short, stay the same while the cause does, and contain no credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The settings cannot be used.
    #[error("{0}")]
    Settings(&'static str),
    /// The credentials are wrong or lack a permission.
    #[error("the store denies access ({0}): check the credentials and their permissions")]
    Denied(String),
    /// The bucket or container does not exist.
    #[error("the store has no such bucket or container: create it")]
    NoBucket,
    /// The object does not exist.
    #[error("an object is missing in the store")]
    Missing,
    /// Any other answer.
    #[error("the store refuses the request ({0})")]
    Refused(String),
    /// There was no usable answer.
    #[error("cannot reach the store: {0}")]
    Unreachable(String),
}

impl StoreError {
    /// Reduces an error to its cause. The library keeps the store's answer only as text, which repeats the request.
    fn of(error: &(dyn Error + 'static)) -> Self {
        let cause = std::iter::successors(Some(error), |it| (*it).source()).last();
        let (text, cause) = (error.to_string(), cause.unwrap_or(error).to_string());
        let word_after = |mark: &str| {
            let letters = text.split_once(mark)?.1.chars();
            Some(
                letters
                    .take_while(char::is_ascii_alphanumeric)
                    .take(60)
                    .collect::<String>(),
            )
        };
        let status = word_after("status code: ");
        match (status.as_deref(), word_after("<Code>").or(status.clone())) {
            (_, Some(code)) if code == "NoSuchBucket" || code == "ContainerNotFound" => {
                Self::NoBucket
            }
            (Some("401" | "403"), Some(code)) => Self::Denied(code),
            (_, Some(code)) if code == "ExpiredToken" || code == "InvalidToken" => {
                Self::Denied(code)
            }
            (Some("404"), _) => Self::Missing,
            (_, Some(code)) => Self::Refused(code),
            _ if cause.contains("UnknownIssuer") => Self::Settings(
                "the store's certificate is from an unknown authority: set `tls-ca-chain`",
            ),
            _ => Self::Unreachable(
                cause
                    .chars()
                    .filter(|it| !it.is_control())
                    .take(120)
                    .collect(),
            ),
        }
    }
}

impl From<object_store::Error> for StoreError {
    fn from(error: object_store::Error) -> Self {
        match (Self::of(&error), error) {
            (Self::NoBucket, _) => Self::NoBucket,
            (_, object_store::Error::NotFound { .. }) => Self::Missing,
            (other, _) => other,
        }
    }
}

trait Service: ObjectStore + MultipartStore {}
impl<T: ObjectStore + MultipartStore> Service for T {}

/// A folder in a store. Clones share their connections.
#[derive(Clone)]
pub struct Store {
    plain: Arc<dyn Service>,
    /// Sends checksums, once the bucket has demanded them. Some stores refuse them.
    with_checksums: Arc<OnceLock<Arc<dyn Service>>>,
    retry_limit: Duration,
    /// When descriptions may be changed again, for a store that limits that.
    changeable_at: Arc<Mutex<BTreeMap<String, Instant>>>,
    folder: Path,
    location: Arc<Location>,
}

fn client_options(location: &Location) -> Result<ClientOptions, StoreError> {
    let plain = location.endpoint.starts_with("http:");
    let mut options = ClientOptions::new()
        .with_allow_http(plain)
        .with_no_system_certificates(plain)
        .with_connect_timeout(CONNECT_LIMIT)
        .with_timeout(REQUEST_LIMIT);
    let authorities =
        Certificate::from_pem_bundle(location.authorities.as_bytes()).unwrap_or_default();
    if authorities.is_empty() != location.authorities.is_empty() {
        return Err(StoreError::Settings(
            "`tls-ca-chain` must contain certificates in PEM format",
        ));
    }
    options = authorities
        .into_iter()
        .fold(options, ClientOptions::with_root_certificate);
    options = location
        .proxy
        .iter()
        .fold(options, ClientOptions::with_proxy_url);
    Ok(location
        .proxy_except
        .iter()
        .fold(options, ClientOptions::with_proxy_excludes))
}

fn connect(
    location: &Location,
    retry_limit: Duration,
    with_checksums: bool,
) -> Result<Arc<dyn Service>, StoreError> {
    // Fails only if it has been done before.
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let options = client_options(location)?;
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: retry_limit,
        backoff: BackoffConfig {
            init_backoff: RETRY_PAUSE_MIN,
            max_backoff: RETRY_PAUSE_MAX,
            base: 3.0,
        },
    };
    let mut s3 = (location.token.iter()).fold(AmazonS3Builder::new(), AmazonS3Builder::with_token);
    if with_checksums {
        s3 = s3.with_checksum_algorithm(Checksum::SHA256);
    }
    let service = match location.provider {
        Provider::S3 => s3
            .with_client_options(options)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_endpoint(&location.endpoint)
            .with_virtual_hosted_style_request(location.host_style)
            .with_region(&location.region)
            .with_bucket_name(&location.bucket)
            .with_access_key_id(&location.account)
            .with_secret_access_key(&location.secret)
            // Not every server has it.
            .with_disable_bulk_delete(true)
            .build()
            .map(|it| Arc::new(it) as Arc<dyn Service>),
        Provider::Azure => MicrosoftAzureBuilder::new()
            .with_client_options(options)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_endpoint(location.endpoint.clone())
            .with_container_name(&location.bucket)
            .with_account(&location.account)
            .with_access_key(&location.secret)
            .build()
            .map(|it| Arc::new(it) as Arc<dyn Service>),
        Provider::Gcs => GoogleCloudStorageBuilder::new()
            .with_client_options(options)
            .with_retry(retry)
            .with_http_connector(Connector)
            .with_base_url(&location.endpoint)
            .with_bucket_name(&location.bucket)
            .with_service_account_key(&location.secret)
            .build()
            .map(|it| Arc::new(it) as Arc<dyn Service>),
    };
    // The library's message may quote the key.
    let unusable = |error| match error {
        object_store::Error::Generic {
            store: "HTTP client",
            ..
        } => StoreError::Settings(
            "the proxy or `tls-ca-chain` is invalid, or the package ca-certificates is missing",
        ),
        _ => StoreError::Settings("`secret-key` is not a key for this kind of store"),
    };
    service.map_err(unusable)
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each request can fail with any `StoreError`"
)]
impl Store {
    /// Prepares requests to a folder, and sends none.
    pub fn open(location: &Location) -> Result<Self, StoreError> {
        Self::repeating_for(location, RETRY_LIMIT)
    }

    /// Returns the same folder for long work, whose requests outlast a short outage of the store.
    pub fn patient(&self) -> Result<Self, StoreError> {
        Ok(Self {
            changeable_at: Arc::clone(&self.changeable_at),
            ..Self::repeating_for(&self.location, OUTAGE_LIMIT)?
        })
    }

    fn repeating_for(location: &Location, retry_limit: Duration) -> Result<Self, StoreError> {
        Ok(Self {
            plain: connect(location, retry_limit, false)?,
            with_checksums: Arc::default(),
            retry_limit,
            changeable_at: Arc::default(),
            folder: Path::parse(&location.path).map_err(|_| {
                StoreError::Settings("`path` must be names separated by single slashes")
            })?,
            location: Arc::new(location.clone()),
        })
    }

    fn service(&self) -> &Arc<dyn Service> {
        self.with_checksums.get().unwrap_or(&self.plain)
    }

    /// Returns where the folder is.
    #[must_use]
    pub fn location(&self) -> &Location {
        &self.location
    }

    fn path(&self, name: &str) -> Path {
        self.folder
            .parts()
            .chain(Path::from(name).parts())
            .collect()
    }

    /// Creates the bucket, which only S3 allows without knowing more about the account.
    pub async fn create_bucket(&self) -> Result<(), StoreError> {
        let Location {
            provider: Provider::S3,
            region,
            account,
            secret,
            ..
        } = self.location()
        else {
            return Err(StoreError::NoBucket);
        };
        let body = match region.as_str() {
            REGION_DEFAULT => String::new(),
            _ => format!(
                "<CreateBucketConfiguration><LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>"
            ),
        };
        let request =
            hyper::Request::put(self.location.bucket_url()).header("content-length", body.len());
        let mut request = request
            .body(body.into())
            .map_err(|it| StoreError::of(&it))?;
        let key = AwsCredential {
            key_id: account.clone(),
            secret_key: secret.clone(),
            token: self.location.token.clone(),
        };
        AwsAuthorizer::new(&key, "s3", region).try_authorize(&mut request, None)?;
        let client = ReqwestConnector::default().connect(&client_options(&self.location)?)?;
        let status = client
            .execute(request)
            .await
            .map_err(|it| StoreError::of(&it))?
            .status();
        // Another unit may have been faster.
        let exists = status.is_success() || status == hyper::StatusCode::CONFLICT;
        exists.then_some(()).ok_or(StoreError::NoBucket)
    }

    /// Lists the objects that are directly in a subfolder, or with `""` in this folder.
    pub(crate) async fn list(&self, subfolder: &str) -> Result<Vec<ObjectMeta>, StoreError> {
        let path = self.path(subfolder);
        let listed = timeout(
            LIST_LIMIT + self.retry_limit,
            self.service().list_with_delimiter(Some(&path)),
        )
        .await;
        Ok(listed.map_err(|it| StoreError::of(&it))??.objects)
    }

    /// Returns the size of an object.
    pub async fn size(&self, name: &str) -> Result<u64, StoreError> {
        Ok(self.service().head(&self.path(name)).await?.size)
    }

    /// Reads a range of an object, or less if the object ends before.
    pub async fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let options = GetOptions::new().with_range(Some(range));
        let found = self.service().get_opts(&self.path(name), options).await?;
        let length = usize::try_from(found.range.end - found.range.start).unwrap_or(0);
        let (mut bytes, mut body) = (Vec::with_capacity(length), found.into_stream());
        while let Some(more) = body.try_next().await? {
            if bytes.len() + more.len() > length {
                return Err(StoreError::Unreachable(
                    "it sends more than was asked for".to_owned(),
                ));
            }
            bytes.extend_from_slice(&more);
        }
        Ok(bytes.into())
    }

    /// Reads an object of this size part by part. No connection waits for a slow reader.
    pub fn download(
        &self,
        name: String,
        bytes: u64,
    ) -> impl Stream<Item = Result<Bytes, StoreError>> + use<> {
        let store = self.clone();
        stream::iter((0..bytes).step_by(PART_BYTES)).then(move |start| {
            let (store, name) = (store.clone(), name.clone());
            async move {
                store
                    .read(&name, start..bytes.min(start + PART_BYTES as u64))
                    .await
            }
        })
    }

    /// Creates or replaces an object.
    pub async fn write(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.put(name, bytes, PutMode::Overwrite).await.map(drop)
    }

    /// Writes an object. Returns `false` if it exists and the `mode` does not allow that.
    async fn put(&self, name: &str, bytes: Bytes, mode: PutMode) -> Result<bool, StoreError> {
        let path = self.path(name);
        let put = async |service: &Arc<dyn Service>| {
            let put = service.put_opts(&path, bytes.clone().into(), mode.clone().into());
            match self.spaced(name, put).await {
                Ok(_) => Ok(true),
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                Err(error) => Err(StoreError::from(error)),
            }
        };
        let may_lack_checksum =
            self.location.provider == Provider::S3 && self.with_checksums.get().is_none();
        match put(self.service()).await {
            // A bucket with Object Lock answers like this.
            Err(StoreError::Refused(code))
                if may_lack_checksum
                    && (code == "InvalidRequest" || code == "MissingContentMD5") =>
            {
                let service = connect(&self.location, self.retry_limit, true)?;
                let is_written = put(&service).await?;
                self.with_checksums.get_or_init(|| service);
                Ok(is_written)
            }
            other => other,
        }
    }

    /// Changes an object, no sooner than the store allows. Only descriptions change more than once.
    async fn spaced<T>(&self, name: &str, change: impl Future<Output = T>) -> T {
        if self.location.provider != Provider::Gcs {
            return change.await;
        }
        let known = self.changeable_at.lock().await.get(name).copied();
        if let Some(at) = known {
            sleep_until(at).await;
        }
        let result = change.await;
        let mut all = self.changeable_at.lock().await;
        all.retain(|_, at| *at > Instant::now());
        all.insert(name.to_owned(), Instant::now() + CHANGE_SPACING);
        result
    }

    /// Writes the description of `name`.
    pub async fn describe(&self, name: &str, document: &impl Serialize) -> Result<(), StoreError> {
        self.write(&format!("{name}.json"), json(document)?).await
    }

    /// Writes the first description of `name`. Returns `false` if it has one already.
    pub async fn claim(&self, name: &str, document: &impl Serialize) -> Result<bool, StoreError> {
        let file = format!("{name}.json");
        // Older servers ignore the condition below, or refuse it.
        if self.service().head(&self.path(&file)).await.is_ok() {
            return Ok(false);
        }
        match self.put(&file, json(document)?, PutMode::Create).await {
            Err(StoreError::Refused(code)) if code == "NotImplemented" => {
                self.describe(name, document).await.map(|()| true)
            }
            other => other,
        }
    }

    /// Deletes an object, if it exists.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        gone(
            self.spaced(name, self.service().delete(&self.path(name)))
                .await,
        )
    }

    /// Begins an object of about `expected_bytes`. The caller records [`Upload::id`], without which nobody can abort it.
    ///
    /// Its description has to be written first: that shows whether the bucket demands checksums.
    pub async fn upload(&self, name: &str, expected_bytes: u64) -> Result<Upload, StoreError> {
        let mut options = PutMultipartOptions::default();
        if let Some(class) = self.location.storage_class.clone() {
            options
                .attributes
                .insert(Attribute::StorageClass, class.into());
        }
        let path = self.path(name);
        let service = Arc::clone(self.service());
        let (id, blocks) = match self.location.provider {
            Provider::Azure => (
                String::new(),
                Some(service.put_multipart_opts(&path, options).await?),
            ),
            Provider::S3 | Provider::Gcs => {
                (service.create_multipart_opts(&path, options).await?, None)
            }
        };
        Ok(Upload {
            id,
            service,
            blocks,
            path,
            part_bytes: usize::try_from(expected_bytes / PARTS_PLANNED)
                .unwrap_or(0)
                .max(PART_BYTES),
            buffer: Vec::new(),
            sending: JoinSet::new(),
            parts: Vec::new(),
        })
    }

    /// Deletes the parts of an upload, if there are any. Azure does that by itself after a week.
    pub async fn abort(&self, name: &str, upload: &String) -> Result<(), StoreError> {
        gone(
            self.service()
                .abort_multipart(&self.path(name), upload)
                .await,
        )
    }
}

fn json(document: &impl Serialize) -> Result<Bytes, StoreError> {
    Ok(serde_json::to_vec_pretty(document)
        .map_err(|it| StoreError::of(&it))?
        .into())
}

fn gone(result: object_store::Result<()>) -> Result<(), StoreError> {
    match result.map_err(StoreError::from) {
        Err(StoreError::Missing) => Ok(()),
        other => other,
    }
}

/// An object that is being written. One part is sent while the next one fills.
pub struct Upload {
    /// The store's name for this upload.
    pub id: String,
    service: Arc<dyn Service>,
    /// Azure has no id for an upload, and takes the storage class only with the last request.
    blocks: Option<Box<dyn MultipartUpload>>,
    path: Path,
    part_bytes: usize,
    buffer: Vec<u8>,
    sending: JoinSet<object_store::Result<Option<PartId>>>,
    parts: Vec<PartId>,
}

#[allow(
    clippy::missing_errors_doc,
    reason = "each request can fail with any `StoreError`"
)]
impl Upload {
    /// Appends bytes. All parts but the last have the same size, as some servers require.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            if self.buffer.len() == self.part_bytes {
                self.send().await?;
            }
            let room = self.part_bytes - self.buffer.len();
            let (now, later) = bytes.split_at(room.min(bytes.len()));
            self.buffer.reserve_exact(room);
            self.buffer.extend_from_slice(now);
            bytes = later;
        }
        Ok(())
    }

    /// Sends the rest. Only now does the object appear.
    pub async fn finish(mut self) -> Result<(), StoreError> {
        self.send().await?;
        self.sent().await?;
        match &mut self.blocks {
            Some(blocks) => blocks.complete().await?,
            None => {
                self.service
                    .complete_multipart(&self.path, &self.id, self.parts)
                    .await?
            }
        };
        Ok(())
    }

    /// Gives the upload up, and returns its id for [`Store::abort`].
    ///
    /// This waits for the part that is on its way, because a store may keep one that arrives during the abort.
    pub async fn abandon(mut self) -> String {
        // Whether the part arrives does not matter.
        drop(self.sent().await);
        self.id
    }

    async fn send(&mut self) -> Result<(), StoreError> {
        self.sent().await?;
        let (service, path, id) = (
            Arc::clone(&self.service),
            self.path.clone(),
            self.id.clone(),
        );
        let (number, part) = (self.parts.len(), std::mem::take(&mut self.buffer));
        if let Some(blocks) = &mut self.blocks {
            let sent = blocks.put_part(part.into());
            self.sending.spawn(async { sent.await.map(|()| None) });
        } else {
            self.sending.spawn(async move {
                service
                    .put_part(&path, &id, number, part.into())
                    .await
                    .map(Some)
            });
        }
        Ok(())
    }

    async fn sent(&mut self) -> Result<(), StoreError> {
        if let Some(part) = self.sending.join_next().await {
            self.parts.extend(part.map_err(|it| StoreError::of(&it))??);
        }
        Ok(())
    }
}
