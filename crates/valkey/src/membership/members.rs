//! The Sentinels of the application during a membership change.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;

use super::{Membership, MembershipError, valkey};
use crate::hello::{Hello, is_run_id};
use crate::{
    Credentials, Endpoint, InternalUser, PrimaryView, ReplicaView, SentinelClient, SentinelPeer,
    ValkeyError,
};

/// One Sentinel's view of the application, read at one point in time.
pub(super) struct SentinelView {
    pub(super) primary: PrimaryView,
    pub(super) replicas: Vec<ReplicaView>,
    pub(super) peers: Vec<SentinelPeer>,
}

/// A Sentinel that answers.
pub(super) struct Member {
    pub(super) client: SentinelClient,
    pub(super) id: String,
}

/// The Sentinels of the application. Only the endpoints are known of those that do not answer.
pub(super) struct Members {
    pub(super) alive: Vec<Member>,
    pub(super) unreachable: Vec<Endpoint>,
}

impl Members {
    pub(super) async fn gather(endpoints: &[Endpoint], credentials: &Credentials) -> Self {
        let user = InternalUser::CharmedSentinelOperator;
        let password = credentials.password(user);
        let asked = join_all(endpoints.iter().map(async |endpoint| {
            let client = SentinelClient::connect(endpoint, user, password).await?;
            let id = client.myid().await?;
            Ok::<_, ValkeyError>(Member { client, id })
        }))
        .await;
        let mut members = Self {
            alive: Vec::new(),
            unreachable: Vec::new(),
        };
        for (endpoint, answer) in endpoints.iter().zip(asked) {
            match answer {
                Ok(member) => members.alive.push(member),
                Err(err) => {
                    tracing::warn!(sentinel = %endpoint, error = %err, "Skipping a Sentinel that does not answer");
                    members.unreachable.push(endpoint.clone());
                }
            }
        }
        members
    }

    /// Returns the ids of all members. For Sentinels that do not answer, the others provide the ids.
    pub(super) async fn ids(&self, membership: &Membership) -> BTreeMap<Endpoint, String> {
        let known = join_all(self.alive.iter().map(|member| member.client.sentinels())).await;
        let reported = known
            .into_iter()
            .flat_map(Result::unwrap_or_default)
            .filter(|peer| membership.sentinels.contains(&peer.address) && is_run_id(&peer.id))
            .map(|peer| (peer.address, peer.id));
        let own = self
            .alive
            .iter()
            .map(|member| (member.endpoint().clone(), member.id.clone()));
        ids_of(reported, own.collect())
    }
}

/// Merges the ids that Sentinels report of others with those that they report of themselves. Their own reports take
/// precedence.
///
/// If a Sentinel answers at a new address, its id is no longer valid for its old address, even if another Sentinel
/// uses that address now. Otherwise the charm would introduce the Sentinel to itself, and it would treat itself as
/// another Sentinel.
fn ids_of(
    reported: impl Iterator<Item = (Endpoint, String)>,
    own: BTreeMap<Endpoint, String>,
) -> BTreeMap<Endpoint, String> {
    let found: BTreeSet<String> = own.values().cloned().collect();
    let mut ids: BTreeMap<Endpoint, String> =
        reported.filter(|(_, id)| !found.contains(id)).collect();
    ids.extend(own);
    ids
}

impl Member {
    pub(super) const fn endpoint(&self) -> &Endpoint {
        self.client.endpoint()
    }

    /// Reads the view of this Sentinel, or `None` if it monitors no primary.
    pub(super) async fn observe(&self) -> Result<Option<SentinelView>, MembershipError> {
        let (primary, replicas, peers) = tokio::join!(
            self.client.primary(),
            self.client.replicas(),
            self.client.sentinels()
        );
        let valkey = valkey(self.endpoint());
        let read = || Ok((primary?, replicas?, peers?));
        let (primary, replicas, peers) = read().map_err(valkey)?;
        Ok(primary.map(|primary| SentinelView {
            primary,
            replicas,
            peers,
        }))
    }

    /// Introduces the given Sentinels to this one without changing its view of the primary.
    ///
    /// If it ignores that, it finds those that run by their own hello messages, within seconds.
    pub(super) async fn introduce(
        &self,
        view: &PrimaryView,
        sentinels: impl Iterator<Item = (&Endpoint, &String)>,
    ) -> Result<(), MembershipError> {
        for (sentinel, id) in sentinels {
            if sentinel == self.endpoint() {
                continue;
            }
            let hello = Hello {
                sentinel: sentinel.clone(),
                sentinel_id: id.clone(),
                current_epoch: view.config_epoch,
                primary: view.address.clone(),
                config_epoch: view.config_epoch,
            };
            let offered = hello.offer(&self.client).await;
            offered.map_err(valkey(self.endpoint()))?;
        }
        Ok(())
    }
}

/// What every Sentinel should list.
pub(super) struct Expected<'a> {
    pub(super) membership: &'a Membership,
    /// Replicas that are connected to the primary.
    pub(super) attached: BTreeSet<Endpoint>,
    /// Sentinels that answer.
    pub(super) alive: BTreeSet<Endpoint>,
}

impl Expected<'_> {
    /// Returns the stale entries: listed instances that are not members.
    pub(super) fn stale_entries(&self, view: &SentinelView) -> Vec<Endpoint> {
        let Membership {
            replicas: members,
            copying,
            ..
        } = self.membership;
        let replicas = view.replicas.iter().map(|replica| &replica.address);
        let peers = view.peers.iter().map(|peer| &peer.address);
        replicas
            .filter(|address| !members.contains(address) && !copying.contains(address))
            .chain(peers.filter(|address| !self.membership.sentinels.contains(address)))
            .cloned()
            .collect()
    }

    /// Returns whether a Sentinel lists a member replica, reachable or not. Also returns `true` if the application
    /// has no replicas.
    pub(super) fn lists_a_replica(&self, view: &SentinelView) -> bool {
        let members = &self.membership.replicas;
        let mut listed = view.replicas.iter();
        members.is_empty() || listed.any(|replica| members.contains(&replica.address))
    }

    /// Returns how the view of a Sentinel differs from the expected one, or `None` if it does not differ.
    pub(super) fn problem(&self, sentinel: &Endpoint, view: &SentinelView) -> Option<String> {
        if view.primary.address != self.membership.primary {
            return Some(format!("names {} as the primary", view.primary.address));
        }
        if let Some(stale_entry) = self.stale_entries(view).first() {
            return Some(format!("still lists {stale_entry}"));
        }
        let lists_replica = |address: &Endpoint| {
            view.replicas.iter().any(|replica| {
                replica.address == *address && replica.link_up && !replica.flags.is_down()
            })
        };
        let replicas = self
            .membership
            .replicas
            .iter()
            .filter(|r| self.attached.contains(r));
        if let Some(replica) = replicas.into_iter().find(|replica| !lists_replica(replica)) {
            return Some(format!("does not list the replica {replica} as linked yet"));
        }
        let lists_peer = |address: &Endpoint| {
            let mut peers = view.peers.iter();
            peers.any(|peer| peer.address == *address && !peer.flags.is_down())
        };
        let mut peers = self.alive.iter().filter(|peer| *peer != sentinel);
        let peer = peers.find(|peer| !lists_peer(peer))?;
        Some(format!("does not list the Sentinel {peer} yet"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentinel_that_moved_has_no_id_at_its_old_address() {
        let read = |text: &str| -> BTreeMap<Endpoint, String> {
            let pairs = text
                .split_whitespace()
                .filter_map(|pair| pair.split_once('='));
            pairs
                .map(|(host, id)| (Endpoint::new(host, 26379).unwrap(), id.to_owned()))
                .collect()
        };
        for (reported, own, expected) in [
            // The others report the ids of Sentinels that do not answer.
            ("h2=b h3=c", "h1=a", "h1=a h2=b h3=c"),
            // Two Sentinels have swapped their addresses.
            ("h1=b h2=a h3=c", "h1=a h2=b", "h1=a h2=b h3=c"),
            // A Sentinel has the address of another one that is down or has moved to an unknown address.
            ("h1=b h2=a", "h1=a", "h1=a"),
            ("h2=b", "h2=x", "h2=x"),
        ] {
            assert_eq!(
                ids_of(read(reported).into_iter(), read(own)),
                read(expected),
                "{reported}"
            );
        }
    }
}
