//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use std::{collections::BTreeSet, io, net::IpAddr, sync::LazyLock};

use crate::{Endpoint, Network};
use crate::{ServerClient, ValkeyError};

#[doc(hidden)]
impl ServerClient {
    pub async fn is_empty(&self) -> Result<bool, ValkeyError> {
        Ok(self.key_count().await? == 0)
    }
}

/// The network of passwords that were given none. Earlier releases had only this one.
pub(crate) static NETWORK: LazyLock<Network> = LazyLock::new(Network::default);

#[doc(hidden)]
pub mod trusted {
    pub fn trust_only(hosts: impl IntoIterator<Item = String>) {
        super::NETWORK.trust_only(hosts);
    }

    #[must_use]
    pub fn is_trusted(host: &str) -> bool {
        super::NETWORK.is_trusted(host)
    }
}

#[doc(hidden)]
pub fn connect_from(address: &str) {
    NETWORK.change().source = address.parse().ok().filter(IpAddr::is_loopback);
}

#[doc(hidden)]
pub fn encrypt(hosts: BTreeSet<String>, authorities: &str) -> io::Result<()> {
    NETWORK.encrypt(hosts, authorities)
}

#[doc(hidden)]
pub async fn needs_no_password(endpoint: &Endpoint) -> bool {
    NETWORK.needs_no_password(endpoint).await
}
