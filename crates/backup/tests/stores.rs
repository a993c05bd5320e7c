//! The three kinds of stores, against real servers.

#![allow(clippy::unwrap_used, reason = "tests panic on failure")]

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use backup::{
    Catalog, Facts, Location, Log, Provider, Proxies, Store, StoreError, limits::PART_BYTES,
};
use futures::TryStreamExt as _;
use jiff::Timestamp;
use testkit::stores::{Fields, Front, LOOPBACK, Relay, Server, with};

const ID: &str = "2026-11-18T09:30:00Z";

fn open(provider: Provider, fields: &Fields) -> Store {
    Store::open(&Location::read(provider, fields, "", Proxies::default()).unwrap()).unwrap()
}

async fn read(store: &Store) -> Result<Catalog, StoreError> {
    Catalog::default().update(store).await
}

/// Makes every kind of request that the charm makes.
async fn use_fully(store: &Store) {
    let data: Vec<u8> = (0..=250).cycle().take(PART_BYTES * 2 + 5).collect();
    for finishes in [false, true] {
        let mut facts = Facts {
            source: "me".to_owned(),
            ..Facts::default()
        };
        assert!(store.claim(ID, &facts).await.unwrap());
        assert!(!store.claim(ID, &Facts::default()).await.unwrap());
        let mut upload = store.upload(ID, 0).await.unwrap();
        facts.upload = Some(upload.id.clone());
        store.describe(ID, &facts).await.unwrap();
        upload.write(&data).await.unwrap();
        if finishes {
            upload.finish().await.unwrap();
            let parts = store.download(ID.to_owned(), data.len() as u64);
            assert!(parts.try_collect::<Vec<_>>().await.unwrap().concat() == data);
        } else {
            drop(upload);
        }
        let backup = read(store).await.unwrap().backups.remove(0);
        assert_eq!(
            (backup.bytes, &backup.facts),
            (finishes.then_some(data.len() as u64), &facts)
        );
        backup.delete(store).await.unwrap();
        backup.delete(store).await.unwrap();
    }
    let log = Log::default();
    store.describe(&log.name(), &log).await.unwrap();
    store.write(&log.part(0), "writes".into()).await.unwrap();
    assert_eq!(store.read(&log.part(0), 0..100).await.unwrap(), "writes");
    read(store).await.unwrap().logs[0]
        .delete(store)
        .await
        .unwrap();
    assert_eq!(
        store.read(&log.part(0), 0..100).await,
        Err(StoreError::Missing)
    );
    let left = read(store).await.unwrap();
    assert!(left.backups.is_empty() && left.logs.is_empty());
}

#[tokio::test]
async fn s3_works_with_its_own_authority_and_says_what_is_wrong() {
    let server = Server::s3(LOOPBACK, true);
    let store = open(Provider::S3, &server.fields);
    assert_eq!(read(&store).await.err(), Some(StoreError::NoBucket));
    store.create_bucket().await.unwrap();
    store.create_bucket().await.unwrap();
    use_fully(&store).await;
    assert_eq!(server.uploads(), 0);
    for (change, expected) in [
        (
            ("secret-key", "wrong"),
            "denies access (SignatureDoesNotMatch)",
        ),
        (("tls-ca-chain", ""), "set `tls-ca-chain`"),
        (
            ("endpoint", "https://127.0.0.1:1"),
            "cannot reach the store: Connection refused",
        ),
    ] {
        let error = read(&open(Provider::S3, &with(&server.fields, &[change])))
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[tokio::test]
async fn s3_works_in_host_style_through_a_proxy_and_with_many_objects() {
    let server = Server::s3(LOOPBACK, true);
    let relay = Relay::to(&server);
    let proxy = format!("http://{}", relay.address);
    let proxies = Proxies {
        https: Some(&proxy),
        http: None,
        except: Some("127.0.0.0/8"),
    };
    let open =
        |fields| Store::open(&Location::read(Provider::S3, fields, "", proxies).unwrap()).unwrap();
    // Only the proxy knows this name.
    let by_name = with(
        &server.fields,
        &[("endpoint", "store.test"), ("s3-uri-style", "host")],
    );
    open(&by_name).create_bucket().await.unwrap();
    use_fully(&open(&by_name)).await;

    relay.allow(0);
    std::fs::create_dir_all(server.file("")).unwrap();
    let ids = (0..10_000).map(|second| Timestamp::from_second(second).unwrap().to_string());
    for name in ids.chain(["notes.txt".to_owned(), format!("{ID}.json")]) {
        std::fs::write(server.file(&name), "not ours").unwrap();
    }
    let backups = read(&open(&server.fields)).await.unwrap().backups;
    assert_eq!((backups.len(), backups[0].id.as_second()), (10_000, 9999));
}

#[tokio::test]
async fn azure_works() {
    let server = Server::azure();
    use_fully(&open(Provider::Azure, &server.fields)).await;
    let error = async |change| {
        read(&open(Provider::Azure, &with(&server.fields, &[change])))
            .await
            .err()
    };
    assert_eq!(
        error(("container", "other")).await,
        Some(StoreError::NoBucket)
    );
    assert!(matches!(
        error(("secret-key", "d3Jvbmc=")).await,
        Some(StoreError::Denied(_))
    ));
}

#[tokio::test]
async fn azure_takes_a_storage_class_and_an_endpoint_with_the_container() {
    let (server, tiers) = (Server::azure(), Arc::new(AtomicUsize::new(0)));
    let seen = Arc::clone(&tiers);
    let count = move |head: &mut String| {
        seen.fetch_add(head.matches("x-ms-access-tier: Cool").count(), Relaxed);
        None
    };
    let front = Front::of(&server, count, str::to_owned);
    let endpoint = format!("{}/backups", front.fields["endpoint"]);
    let fields = with(
        &front.fields,
        &[("endpoint", &endpoint), ("storage-class", "Cool")],
    );
    use_fully(&open(Provider::Azure, &fields)).await;
    assert_eq!(tiers.load(Relaxed), 1);
}

#[tokio::test]
async fn the_client_for_google_changes_an_object_only_once_a_second() {
    let (server, changed) = (Server::like_google(), Mutex::new(BTreeMap::new()));
    let limit = move |head: &mut String| {
        let words: Vec<&str> = head.split(' ').take(2).collect();
        let is_change = ["PUT", "DELETE"].contains(&words[0]) && !words[1].contains('?');
        let last = is_change.then(|| {
            changed
                .lock()
                .unwrap()
                .insert(words[1].to_owned(), Instant::now())
        })??;
        // Google's own status would be repeated, and hide the mistake.
        (last.elapsed() < Duration::from_secs(1)).then_some((400, "SlowDown"))
    };
    let front = Front::of(&server, limit, str::to_owned);
    use_fully(&open(Provider::Gcs, &front.fields)).await;
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_checksums() {
    let server = Server::s3(LOOPBACK, false);
    open(Provider::S3, &server.fields)
        .create_bucket()
        .await
        .unwrap();
    let demand = |head: &mut String| {
        let lacks = head.starts_with("PUT") && !head.contains("\nx-amz-checksum-sha256: ");
        lacks.then_some((400, "InvalidRequest"))
    };
    let front = Front::of(&server, demand, str::to_owned);
    use_fully(&open(Provider::S3, &front.fields)).await;
}

/// Starts a store that checks no login, with the fields for S3.
fn careless() -> Server {
    let mut server = Server::like_google();
    server.fields = with(&server.fields, &[("access-key", "1"), ("secret-key", "2")]);
    server
}

#[tokio::test]
async fn a_session_token_goes_with_every_request() {
    let server = careless();
    let demand = |head: &mut String| {
        (!head.contains("\nx-amz-security-token: fresh\r")).then_some((400, "ExpiredToken"))
    };
    let front = Front::of(&server, demand, str::to_owned);
    let with_token = |token| {
        open(
            Provider::S3,
            &with(&front.fields, &[("session-token", token)]),
        )
    };
    with_token("fresh").create_bucket().await.unwrap();
    use_fully(&with_token("fresh")).await;
    assert!(matches!(
        read(&with_token("old")).await,
        Err(StoreError::Denied(_))
    ));
}

#[tokio::test]
async fn ranges_may_come_with_status_200_or_not_at_all() {
    let server = careless();
    let ignore = |head: &mut String| {
        *head = head.replace("\nrange: ", "\nx-ignored: ");
        None
    };
    for front in [
        Front::of(
            &server,
            |_| None,
            |head| head.replacen("206 Partial Content", "200 OK", 1),
        ),
        Front::of(&server, ignore, str::to_owned),
    ] {
        use_fully(&open(Provider::S3, &front.fields)).await;
    }
}

#[tokio::test]
async fn long_work_outlasts_an_outage_that_an_action_reports() {
    let (server, begun) = (careless(), Instant::now());
    let away = move |_: &mut String| {
        (begun.elapsed() < Duration::from_secs(60)).then_some((503, "ServiceUnavailable"))
    };
    let front = Front::of(&server, away, str::to_owned);
    let store = open(Provider::S3, &front.fields);
    let patient = store.patient().unwrap();
    let action = async {
        assert!(matches!(read(&store).await, Err(StoreError::Refused(_))));
        assert!(begun.elapsed() >= backup::limits::RETRY_LIMIT);
    };
    tokio::join!(action, use_fully(&patient));
}
