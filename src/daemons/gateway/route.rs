//! Finds the primary: by the Sentinels, or with durable writes by the election.

use futures::future::join_all;

use crate::unit::{connections::sentinel_client, limits::GATEWAY_ASK_LIMIT};
use planner::durable::Route;
use valkey::SentinelClient;

use super::{Gateway, within};

/// Asks for the primary.
pub(super) struct Finder<'a> {
    gateway: &'a Gateway,
    local: Option<SentinelClient>,
}

impl<'a> Finder<'a> {
    pub(super) const fn new(gateway: &'a Gateway) -> Self {
        Self {
            gateway,
            local: None,
        }
    }

    /// Returns the host of the primary, if one is known. `doubted` is a host that has just failed to be it.
    pub(super) async fn primary(&mut self, doubted: Option<&str>) -> Option<String> {
        let route = self.gateway.route.borrow().clone();
        if let Route::Elected(host) = route {
            return host;
        }
        match within(GATEWAY_ASK_LIMIT, self.ask_local()).await.flatten() {
            Some(host) if Some(host.as_str()) != doubted => Some(host),
            _ => self.ask_all().await,
        }
    }

    async fn ask_local(&mut self) -> anyhow::Result<Option<String>> {
        let client = match self.local.take() {
            Some(client) => client,
            None => {
                sentinel_client(&self.gateway.file().address, &self.gateway.credentials()).await?
            }
        };
        let named = client.primary_address().await?;
        self.local = Some(client);
        Ok(named.map(|it| it.host().to_owned()))
    }

    /// Returns the primary of the latest configuration that any Sentinel has.
    async fn ask_all(&self) -> Option<String> {
        let (file, credentials) = (self.gateway.file(), self.gateway.credentials());
        let views = join_all(file.hosts.values().map(|host| {
            within(GATEWAY_ASK_LIMIT, async {
                anyhow::Ok(sentinel_client(host, &credentials).await?.primary().await?)
            })
        }));
        let views = views.await.into_iter().flatten().flatten();
        views
            .max_by_key(|it| it.config_epoch)
            .map(|it| it.address.host().to_owned())
    }
}
