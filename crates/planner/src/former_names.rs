//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use crate::{Observation, UnitName, facts::Consensus, observation::Known};

#[doc(hidden)]
impl Observation {
    #[must_use]
    pub fn belonging(&self) -> Vec<UnitName> {
        self.effective_members()
    }

    #[must_use]
    pub fn leavers(&self) -> Vec<UnitName> {
        self.departing_units()
    }

    #[must_use]
    pub fn voters(&self) -> usize {
        self.claimed_members()
    }

    #[must_use]
    pub fn voices(&self) -> usize {
        self.answering_sentinels()
    }

    #[must_use]
    pub fn stranger(&self) -> Option<UnitName> {
        self.undiscovered_member()
    }

    #[must_use]
    pub fn is_there(&self, unit: &UnitName) -> bool {
        self.is_reachable(unit)
    }

    #[must_use]
    pub fn unheard_of(&self) -> bool {
        self.may_have_unknown_unit()
    }

    #[must_use]
    pub fn is_leak(&self, host: &str) -> bool {
        self.is_raw_address(host)
    }

    #[must_use]
    pub fn leaks(&self) -> Vec<String> {
        self.raw_addresses()
    }

    #[must_use]
    pub fn is_leaked_replica(&self, known: &Known) -> bool {
        self.is_raw_replica(known)
    }

    #[must_use]
    pub fn naming(&self) -> Consensus {
        self.consensus()
    }

    #[must_use]
    pub fn holds_turn(&self) -> bool {
        self.holds_lock()
    }

    #[must_use]
    pub fn turn_holder(&self) -> Option<&UnitName> {
        self.lock_holder()
    }

    #[must_use]
    pub fn former_primary(&self, to: &UnitName) -> Option<String> {
        self.previous_primary(to)
    }
}
