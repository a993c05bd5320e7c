//! Where a gateway leads its clients.

use super::{Era, Orders, Peer, Record};

/// Where a gateway leads its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// To the primary that the Sentinels name. It holds no replies.
    BySentinel,
    /// To the elected primary at this host, once there is one. It holds the replies.
    Elected(Option<String>),
}

impl Route {
    /// Decides from all `units` that answer, the local one included.
    pub fn of<'a>(
        orders: &Orders,
        record: Option<&Record>,
        units: impl Iterator<Item = &'a Peer> + Clone,
    ) -> Self {
        let statements = units.clone().filter_map(|it| it.statement.as_ref());
        let eras = statements.clone().map(|it| it.era);
        let era = eras
            .chain(record.map(|it| it.era))
            .fold(orders.era, Era::max);
        let mut records = statements.filter_map(|it| it.record.as_ref()).chain(record);
        if !(records.any(|it| it.era == era) || orders.era == era && orders.settled) {
            return Self::BySentinel;
        }
        let primaries = units.filter_map(|it| Some((it.office(era)?.ballot, &it.host)));
        Self::Elected(primaries.max().map(|(_, host)| host.clone()))
    }
}
