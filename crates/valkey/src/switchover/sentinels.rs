//! The Sentinels during a switchover: their state, their votes and their notification.

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tokio::time::timeout;

use super::adoption::adopt;
use super::{SwitchoverError, Tally};
use crate::credentials::hexadecimal;
use crate::hello::Hello;
use crate::limits::{SWITCHOVER_VOTE_ATTEMPTS, VOTE_EPOCH_STEP, VOTE_PATIENCE};
use crate::{
    Credentials, Endpoint, InternalUser, PrimaryView, SentinelClient, SentinelPeer, ValkeyError,
};

/// A Sentinel that answers, with its state at the start.
struct Voter {
    client: SentinelClient,
    view: Option<PrimaryView>,
    peers: Vec<SentinelPeer>,
    known_epoch: u64,
}

/// All Sentinels of the application.
pub(super) struct Sentinels {
    /// Number of Sentinels, including unreachable ones.
    all: usize,
    members: Vec<Voter>,
    unreachable: Vec<Endpoint>,
}

impl Sentinels {
    /// Connects to all Sentinels concurrently, so unreachable ones together cost only one timeout.
    pub(super) async fn gather(endpoints: &[Endpoint], credentials: &Credentials) -> Self {
        let user = InternalUser::CharmedSentinelOperator;
        let password = credentials.password(user);
        let asked = join_all(endpoints.iter().map(async |endpoint| {
            let client = SentinelClient::connect(endpoint, user, password).await?;
            let view = client.primary().await?;
            let peers = client.sentinels().await?;
            let known_epoch = match &view {
                Some(view) => client.known_epoch(view).await?,
                None => 0,
            };
            Ok::<_, ValkeyError>(Voter {
                client,
                view,
                peers,
                known_epoch,
            })
        }))
        .await;
        let mut gathered = Self {
            all: endpoints.len(),
            members: Vec::new(),
            unreachable: Vec::new(),
        };
        for (endpoint, answer) in endpoints.iter().zip(asked) {
            match answer {
                Ok(member) => gathered.members.push(member),
                Err(err) => {
                    tracing::warn!(sentinel = %endpoint, error = %err, "Sentinel is unreachable and does not vote");
                    gathered.unreachable.push(endpoint.clone());
                }
            }
        }
        gathered
    }

    /// Returns the number of votes required: a majority of all Sentinels, as in Sentinel's own failover.
    pub(super) const fn needed(&self) -> usize {
        self.all / 2 + 1
    }

    /// Checks that every Sentinel names one of `primaries` and that none has a failover in progress.
    pub(super) fn check_agreement(&self, primaries: &[&Endpoint]) -> Result<(), SwitchoverError> {
        for member in &self.members {
            let Some(view) = &member.view else { continue };
            let problem = if view.flags.failover_in_progress() {
                "it has a failover in progress".to_owned()
            } else if !primaries.contains(&&view.address) {
                format!("it names {} as the primary", view.address)
            } else {
                continue;
            };
            return Err(disagrees(member, problem));
        }
        Ok(())
    }

    /// Returns all other servers that Sentinels name as the primary, without duplicates.
    pub(super) fn other_primaries(&self, primary: &Endpoint) -> Vec<Endpoint> {
        let mut named: Vec<Endpoint> = self
            .members
            .iter()
            .filter_map(|member| member.view.as_ref())
            .map(|view| view.address.clone())
            .filter(|address| address != primary)
            .collect();
        named.sort();
        named.dedup();
        named
    }

    /// Wins the votes of a majority in a new epoch.
    ///
    /// After its vote, a Sentinel starts no failover of its own for twice the failover timeout, unless it learns of a
    /// new primary. Therefore this requests no more votes than necessary, and first those of the Sentinels on the
    /// same hosts as the `involved` servers. If the switchover is aborted and the primary fails, the other Sentinels
    /// can still start a failover and vote for each other.
    pub(super) async fn win_votes(
        &self,
        allow_minority: bool,
        involved: &[&Endpoint],
    ) -> Result<Tally, SwitchoverError> {
        let mut voters: Vec<(&Voter, &PrimaryView)> = self
            .members
            .iter()
            .filter_map(|member| Some((member, member.view.as_ref()?)))
            .collect();
        voters.sort_by_key(|(member, _)| {
            let host = member.client.endpoint().host();
            !involved.iter().any(|server| server.host() == host)
        });
        let needed = self.needed();
        let no_majority = |votes| SwitchoverError::NoMajority {
            votes,
            needed,
            reachable: voters.len(),
        };
        // Without a reachable majority, no Sentinel can win a failover either.
        let enough = if voters.len() >= needed {
            needed
        } else {
            voters.len()
        };
        if voters.is_empty() || (voters.len() < needed && !allow_minority) {
            return Err(no_majority(0));
        }
        let candidate = random_id()?;
        let mut epoch = voters
            .iter()
            .map(|(member, _)| member.known_epoch)
            .max()
            .unwrap_or(0)
            + 1;
        let mut most_votes = 0;
        for attempt in 1..=SWITCHOVER_VOTE_ATTEMPTS {
            // After a refusal, request all votes at once to save time.
            let first = if attempt == 1 { enough } else { voters.len() };
            let result = request_votes(&voters, first, enough, epoch, &candidate).await;
            if result.granted >= enough {
                return Ok(Tally {
                    epoch,
                    votes: result.granted,
                    needed,
                    attempts: attempt,
                    ..Tally::default()
                });
            }
            most_votes = most_votes.max(result.granted);
            // Either these Sentinels are already in a later epoch, or they voted for another candidate.
            self.check_no_failover().await?;
            epoch = result.highest + VOTE_EPOCH_STEP.pow(u32::try_from(attempt).unwrap_or(1));
        }
        Err(no_majority(most_votes))
    }

    /// Checks again that no Sentinel has started a failover.
    async fn check_no_failover(&self) -> Result<(), SwitchoverError> {
        for member in &self.members {
            let busy = member.client.primary().await.ok().flatten();
            if busy.is_some_and(|view| view.flags.failover_in_progress()) {
                return Err(disagrees(member, "it has started a failover".to_owned()));
            }
        }
        Ok(())
    }

    /// Notifies all Sentinels that `primary` won `tally.epoch`, and checks which of them name it now.
    ///
    /// Returns whether that took a failover of Sentinel, which closes the caller's connections to the servers.
    pub(super) async fn notify(
        &self,
        primary: &Endpoint,
        tally: &mut Tally,
        credentials: &Credentials,
    ) -> bool {
        let epoch = tally.epoch;
        let notified = self.members.iter();
        let mut reactions = join_all(notified.map(|member| member.notify(primary, epoch))).await;
        // One Sentinel that takes the message tells the others.
        let is_ignored =
            reactions.contains(&Ok(Reaction::Ignored)) && !reactions.contains(&Ok(Reaction::Took));
        if is_ignored {
            tracing::warn!(%primary, "The Sentinels ignore hello messages of the charm; asking them for a failover");
            let clients: Vec<_> = self.members.iter().map(|member| &member.client).collect();
            let adopted = Box::pin(adopt(primary, &clients, credentials)).await;
            tally.epoch = adopted.unwrap_or(epoch);
            reactions = join_all(clients.iter().map(async |client| {
                let knows = client.primary_address().await?.as_ref() == Some(primary);
                Ok(if knows {
                    Reaction::Knew
                } else {
                    Reaction::Pending
                })
            }))
            .await;
        }
        for (member, reaction) in self.members.iter().zip(reactions) {
            let endpoint = member.client.endpoint().clone();
            match reaction {
                Ok(Reaction::Took | Reaction::Knew) => tally.notified.push(endpoint),
                Ok(Reaction::Ignored | Reaction::Pending) => tally.pending.push(endpoint),
                Err(err) => {
                    tracing::warn!(sentinel = %endpoint, error = %err, "Cannot notify Sentinel of the new primary");
                    tally.pending.push(endpoint);
                }
            }
        }
        tally.pending.extend(self.unreachable.iter().cloned());
        is_ignored
    }
}

/// Votes in one epoch.
struct Votes {
    granted: usize,
    /// The highest epoch in the replies.
    highest: u64,
}

/// Requests votes from the first voters, and from the others when one of them refuses or is slow.
async fn request_votes(
    voters: &[(&Voter, &PrimaryView)],
    first: usize,
    enough: usize,
    epoch: u64,
    candidate: &str,
) -> Votes {
    let ask = |(member, view): &(&Voter, &PrimaryView)| {
        let (client, address) = (member.client.clone(), view.address.clone());
        async move { client.vote(&address, epoch, candidate).await }
    };
    let mut waiting = voters.iter();
    let mut asked: FuturesUnordered<_> = waiting.by_ref().take(first).map(ask).collect();
    let mut result = Votes {
        granted: 0,
        highest: epoch,
    };
    loop {
        let answer = match timeout(VOTE_PATIENCE, asked.next()).await {
            Ok(Some(answer)) => Some(answer),
            Ok(None) => return result,
            Err(_) => None,
        };
        let voted = match answer {
            Some(Ok(answer)) => {
                result.highest = result.highest.max(answer.epoch);
                answer.epoch == epoch && answer.leader.as_deref() == Some(candidate)
            }
            Some(Err(_)) | None => false,
        };
        if voted {
            result.granted += 1;
        } else {
            // Do not wait for a Sentinel with a slow disk. Its vote still counts if it arrives later.
            asked.extend(waiting.by_ref().map(ask));
        }
        if result.granted >= enough {
            return result;
        }
    }
}

/// What a Sentinel made of the news of a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reaction {
    /// It names the primary since the hello message.
    Took,
    /// It names the primary without one.
    Knew,
    /// It has refused or dropped the hello message.
    Ignored,
    /// It names another primary for a reason of its own, such as a later election.
    Pending,
}

impl Voter {
    /// Notifies this Sentinel.
    async fn notify(&self, primary: &Endpoint, epoch: u64) -> Result<Reaction, ValkeyError> {
        let knows = self.view.as_ref().is_some_and(|it| it.address == *primary);
        // A Sentinel accepts hello messages only from Sentinels that it knows.
        let sender = self.peers.first().filter(|_| !knows);
        if let Some(peer) = sender {
            let hello = Hello {
                sentinel: peer.address.clone(),
                sentinel_id: peer.id.clone(),
                current_epoch: epoch,
                primary: primary.clone(),
                config_epoch: epoch,
            };
            hello.offer(&self.client).await?;
        }
        let names_it = self.client.primary_address().await?.as_ref() == Some(primary);
        Ok(match (names_it, sender) {
            (true, Some(_)) => Reaction::Took,
            (true, None) => Reaction::Knew,
            (false, Some(_)) if self.is_before(epoch).await? => Reaction::Ignored,
            (false, _) => Reaction::Pending,
        })
    }

    /// Returns whether this Sentinel still has the configuration from the start, which is older than `epoch`.
    async fn is_before(&self, epoch: u64) -> Result<bool, ValkeyError> {
        let now = self.client.primary().await?;
        Ok(now.zip(self.view.as_ref()).is_some_and(|(now, before)| {
            now.config_epoch < epoch && now.config_epoch == before.config_epoch
        }))
    }
}

fn disagrees(member: &Voter, reason: String) -> SwitchoverError {
    SwitchoverError::Sentinels {
        sentinel: member.client.endpoint().clone(),
        reason,
    }
}

/// Generates an id in the format of servers and Sentinels: 40 hexadecimal digits.
///
/// # Errors
///
/// [`SwitchoverError::Random`] if the system has no random numbers.
pub fn random_id() -> Result<String, SwitchoverError> {
    let mut random = [0_u8; 20];
    crate::random::fill(&mut random).map_err(|err| SwitchoverError::Random(err.to_string()))?;
    Ok(hexadecimal(&random))
}
