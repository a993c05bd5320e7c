//! Transfers files to and from Pebble's container, as streams.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use futures::{Stream, StreamExt as _, stream};
use multer::bytes::Bytes;
use multer::{Field, Multipart};
use reqwest::{Body, Method, header};
use serde::Deserialize;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::watch;

use super::answers::FileInfo;
use super::error::PebbleError;
use super::transport::{
    Accepted, Client, Refusal, collect, convert, limited, open_envelope, with_query,
};
use crate::limits::{PEBBLE_ANSWER_BYTES_MAX, PEBBLE_PART_BYTES, PEBBLE_STREAM_LIMIT};

/// Describes a file to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Absolute path.
    pub path: String,
    /// Its permission bits.
    pub mode: u32,
    /// User and group id; `None` for Pebble's own.
    pub owner: Option<(u32, u32)>,
    /// Whether to create missing parent directories.
    pub make_dirs: bool,
}

/// Pebble's result for one of the requested paths.
#[derive(Deserialize)]
struct PathResult {
    #[serde(default)]
    error: Option<Refusal>,
}

/// Returns the first error among the results for several paths.
fn check_results(what: &'static str, answer: Accepted) -> Result<(), PebbleError> {
    let paths: Option<Vec<PathResult>> = convert(what, answer.result)?;
    match paths.into_iter().flatten().find_map(|path| path.error) {
        Some(refusal) => Err(refusal.into_error(what, 200)),
        None => Ok(()),
    }
}

/// Formats permission bits for Pebble.
fn octal(mode: u32) -> String {
    format!("{:03o}", mode & 0o777)
}

/// Quotes a path as the file name of a multipart part.
fn quoted(what: &'static str, path: &str) -> Result<String, PebbleError> {
    if path.chars().any(char::is_control) {
        return Err(PebbleError::Failed {
            what,
            reason: "the path contains control characters".to_owned(),
        });
    }
    Ok(path.replace('\\', "\\\\").replace('"', "\\\""))
}

/// Returns a random multipart boundary, which cannot occur in the content.
fn boundary(what: &'static str) -> Result<String, PebbleError> {
    let mut random = [0_u8; 24];
    getrandom::fill(&mut random).map_err(|error| PebbleError::Failed {
        what,
        reason: format!("the system provides no random bytes: {error}"),
    })?;
    Ok(BASE64_URL_SAFE_NO_PAD.encode(random))
}

/// Reads `from` in chunks, and notifies `progress` after each.
fn chunks(
    from: impl AsyncRead + Send + Unpin + 'static,
    progress: watch::Sender<()>,
) -> impl Stream<Item = std::io::Result<Bytes>> + Send + 'static {
    stream::try_unfold((from, progress), |(mut from, progress)| async move {
        let mut part = vec![0; PEBBLE_PART_BYTES];
        let length = from.read(&mut part).await?;
        if length == 0 {
            return Ok(None);
        }
        part.truncate(length);
        progress.send_replace(());
        Ok(Some((Bytes::from(part), (from, progress))))
    })
}

/// Reads the next chunk of a part; `None` after the last one.
async fn next_chunk(
    what: &'static str,
    field: &mut Field<'_>,
) -> Result<Option<Bytes>, PebbleError> {
    limited(what, PEBBLE_STREAM_LIMIT, async {
        field.chunk().await.map_err(PebbleError::broken(what))
    })
    .await
}

impl Client {
    /// Lists a directory, only the names that match `pattern` if given.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if the directory does not exist.
    pub async fn list_files(
        &self,
        path: &str,
        pattern: Option<&str>,
    ) -> Result<Vec<FileInfo>, PebbleError> {
        let pattern = pattern.map(|pattern| ("pattern", pattern));
        let pairs = [("action", "list"), ("path", path)]
            .into_iter()
            .chain(pattern);
        let found: Option<Vec<FileInfo>> = self
            .get("list files", &with_query("/v1/files", pairs))
            .await?;
        Ok(found.unwrap_or_default())
    }

    /// Returns information about a file or directory; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if Pebble may not read it.
    pub async fn file_info(&self, path: &str) -> Result<Option<FileInfo>, PebbleError> {
        let pairs = [("action", "list"), ("path", path), ("itself", "true")];
        let found: Result<Vec<FileInfo>, PebbleError> = self
            .get(
                "read the metadata of a file",
                &with_query("/v1/files", pairs),
            )
            .await;
        match found {
            Ok(found) => Ok(found.into_iter().next()),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Copies a file of the container to `to`, and returns its size in bytes; `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// [`PebbleError`] if the file cannot be read completely. `to` may then contain the beginning of it.
    pub async fn read_file(
        &self,
        path: &str,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Result<Option<u64>, PebbleError> {
        const WHAT: &str = "read a file";
        let uri = with_query("/v1/files", [("action", "read"), ("path", path)]);
        let request = self
            .request(WHAT, Method::GET, &uri)?
            .header(header::ACCEPT, "multipart/form-data");
        let response = limited(WHAT, PEBBLE_STREAM_LIMIT, self.send(WHAT, request)).await?;
        let boundary = response
            .headers()
            .get(header::CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok())
            .and_then(|kind| multer::parse_boundary(kind).ok());
        let Some(boundary) = boundary else {
            // If Pebble refuses the whole request, the answer is an ordinary JSON document.
            let body = collect(WHAT, response);
            let bytes = limited(WHAT, PEBBLE_STREAM_LIMIT, body).await?;
            open_envelope(WHAT, &bytes)?;
            return Err(PebbleError::Failed {
                what: WHAT,
                reason: "Pebble sent no file".to_owned(),
            });
        };
        let mut multipart = Multipart::new(response.bytes_stream(), boundary);
        let mut size = None;
        loop {
            let field = limited(WHAT, PEBBLE_STREAM_LIMIT, async {
                multipart
                    .next_field()
                    .await
                    .map_err(PebbleError::broken(WHAT))
            });
            let Some(mut field) = field.await? else {
                return Err(PebbleError::Broken {
                    what: WHAT,
                    source: "the answer ended before its last part".into(),
                });
            };
            match field.name() {
                Some("files") => {
                    let mut bytes: u64 = 0;
                    while let Some(chunk) = next_chunk(WHAT, &mut field).await? {
                        bytes += u64::try_from(chunk.len()).unwrap_or(u64::MAX);
                        to.write_all(&chunk)
                            .await
                            .map_err(|source| PebbleError::Local { what: WHAT, source })?;
                    }
                    size = Some(bytes);
                }
                // The result is always the last part.
                Some("response") => {
                    let mut document = Vec::new();
                    while let Some(chunk) = next_chunk(WHAT, &mut field).await? {
                        document.extend_from_slice(&chunk);
                        if document.len() > PEBBLE_ANSWER_BYTES_MAX {
                            return Err(PebbleError::TooLarge {
                                what: WHAT,
                                limit_bytes: PEBBLE_ANSWER_BYTES_MAX,
                            });
                        }
                    }
                    return match check_results(WHAT, open_envelope(WHAT, &document)?) {
                        Ok(()) => Ok(size),
                        Err(error) if error.is_not_found() => Ok(None),
                        Err(error) => Err(error),
                    };
                }
                Some(_) | None => {}
            }
        }
    }

    /// Writes a file atomically: readers see either the old or the complete new file.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if Pebble cannot write the file, [`PebbleError::Broken`] if reading `from` fails.
    pub async fn write_file(
        &self,
        file: &NewFile,
        from: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<(), PebbleError> {
        const WHAT: &str = "write a file";
        let boundary = boundary(WHAT)?;
        let mut about = json!({
            "path": file.path, "make-dirs": file.make_dirs, "permissions": octal(file.mode),
        });
        if let Some((user, group)) = file.owner {
            about["user-id"] = user.into();
            about["group-id"] = group.into();
        }
        let document = json!({"action": "write", "files": [about]});
        let head = format!(
            "--{boundary}\r\nContent-Type: application/json\r\n\
             Content-Disposition: form-data; name=\"request\"\r\n\r\n{document}\r\n\
             --{boundary}\r\nContent-Type: application/octet-stream\r\n\
             Content-Disposition: form-data; name=\"files\"; filename=\"{}\"\r\n\r\n",
            quoted(WHAT, &file.path)?
        );
        let tail = format!("\r\n--{boundary}--\r\n");
        let (progress, mut seen) = watch::channel(());
        let one = |text: String| stream::once(async move { Ok(Bytes::from(text)) });
        let content = one(head).chain(chunks(from, progress)).chain(one(tail));
        let kind = format!("multipart/form-data; boundary={boundary}");
        let request = self
            .request(WHAT, Method::POST, "/v1/files")?
            .header(header::CONTENT_TYPE, kind)
            .body(Body::wrap_stream(content));
        // There is no limit for the whole transfer, only for a pause without progress.
        let exchange = self.exchange(WHAT, request, Duration::MAX);
        tokio::pin!(exchange);
        let mut sending = true;
        loop {
            let stalled = tokio::time::sleep(PEBBLE_STREAM_LIMIT);
            tokio::select! {
                bytes = &mut exchange => return check_results(WHAT, open_envelope(WHAT, &bytes?)?),
                more = seen.changed(), if sending => sending = more.is_ok(),
                () = stalled => {
                    return Err(PebbleError::Timeout { what: WHAT, limit: PEBBLE_STREAM_LIMIT });
                }
            }
        }
    }

    /// Creates a directory and its missing parents. An existing directory stays as it is.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if Pebble cannot create it.
    pub async fn make_dir(
        &self,
        path: &str,
        mode: u32,
        owner: Option<(u32, u32)>,
    ) -> Result<(), PebbleError> {
        const WHAT: &str = "create a directory";
        let mut about = json!({"path": path, "make-parents": true, "permissions": octal(mode)});
        if let Some((user, group)) = owner {
            about["user-id"] = user.into();
            about["group-id"] = group.into();
        }
        let document = json!({"action": "make-dirs", "dirs": [about]});
        check_results(WHAT, self.post(WHAT, "/v1/files", &document).await?)
    }

    /// Removes a file, or with `recursive` a directory with its content. A missing path is not an error.
    ///
    /// # Errors
    ///
    /// [`PebbleError::Refused`] if Pebble cannot remove it.
    pub async fn remove_path(&self, path: &str, recursive: bool) -> Result<(), PebbleError> {
        const WHAT: &str = "remove a file";
        let paths = json!([{"path": path, "recursive": recursive}]);
        let document = json!({"action": "remove", "paths": paths});
        match check_results(WHAT, self.post(WHAT, "/v1/files", &document).await?) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_quoted_as_file_names_of_multipart_parts() {
        assert_eq!(quoted("x", "/a b/ü").unwrap(), "/a b/ü");
        assert_eq!(quoted("x", r#"/a"b\c"#).unwrap(), r#"/a\"b\\c"#);
        assert!(quoted("x", "/a\r\nX: y").is_err());
        assert_eq!(octal(0o600), "600");
        assert_eq!(octal(0o7), "007");
        assert!(boundary("x").unwrap().len() >= 32);
    }
}
