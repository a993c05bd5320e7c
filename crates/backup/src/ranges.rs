//! Makes every store answer a request for a range with status 206, which is all that the library accepts.
//!
//! Some servers send the range with status 200. Others send the whole object, as HTTP allows.

use std::ops::Range;

use futures::{TryStreamExt as _, future::BoxFuture};
use hyper::{
    StatusCode,
    header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, HeaderName, HeaderValue, RANGE},
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
};

/// Makes the HTTP clients of a store.
#[derive(Debug)]
pub(crate) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Client(client)))
    }
}

#[derive(Debug)]
struct Client(HttpClient);

impl HttpService for Client {
    fn call<'a, 'b>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'b, Result<HttpResponse, HttpError>>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(async move {
            let wanted = range_in(request.headers());
            let response = self.0.execute(request).await?;
            match wanted {
                Some(wanted) if response.status() == StatusCode::OK => {
                    as_partial(response, wanted).await
                }
                _ => Ok(response),
            }
        })
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

fn range_in(headers: &HeaderMap) -> Option<Range<usize>> {
    let range = text(headers, &RANGE)?.strip_prefix("bytes=")?;
    let (first, last) = range.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<usize>().ok()?.checked_add(1)?)
}

async fn as_partial(
    response: HttpResponse,
    wanted: Range<usize>,
) -> Result<HttpResponse, HttpError> {
    let (mut head, body) = response.into_parts();
    if head.headers.contains_key(CONTENT_RANGE) {
        head.status = StatusCode::PARTIAL_CONTENT;
        return Ok(HttpResponse::from_parts(head, body));
    }
    let size = text(&head.headers, &CONTENT_LENGTH).and_then(|it| it.parse::<usize>().ok());
    let Some(size) = size.filter(|size| *size > wanted.start) else {
        return Ok(HttpResponse::from_parts(head, body));
    };
    let end = wanted.end.min(size);
    let (mut chunks, mut position, mut part) = (body.bytes_stream(), 0, Vec::new());
    while position < end
        && let Some(chunk) = chunks.try_next().await.map_err(interrupted)?
    {
        let within = |at: usize| at.saturating_sub(position).min(chunk.len());
        part.extend_from_slice(&chunk[within(wanted.start)..within(end)]);
        position += chunk.len();
    }
    let range = HeaderValue::try_from(format!("bytes {}-{}/{size}", wanted.start, end - 1));
    head.headers.extend(range.map(|it| (CONTENT_RANGE, it)));
    head.headers.insert(CONTENT_LENGTH, part.len().into());
    head.status = StatusCode::PARTIAL_CONTENT;
    Ok(HttpResponse::from_parts(head, part.into()))
}

/// Makes the library repeat the request.
fn interrupted(error: HttpError) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, error)
}
