//! Network partitions: the majority continues, the minority stops accepting writes, and all units rejoin once the
//! network is healed. Needs root and a tool that can drop traffic.

use std::time::{Duration, Instant};

use testkit::{
    drills::IN_FLIGHT,
    model::{A_UNIT, Model},
    wire::Reply,
    writers::Writers,
};

/// Longest that an isolated primary may accept writes: its lag limit of two seconds, plus slack for a busy machine.
const FENCED: Duration = Duration::from_secs(20);

#[test]
fn an_isolated_primary_stops_accepting_writes_and_returns_as_a_replica() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let lost = model.settled(3, A_UNIT).primary;
    model.passwords();
    let cut = Instant::now();
    model.handle(&["cut", &lost.name]);

    // From the isolated side, as a client sees it that is cut off together with the primary.
    model.wait_until("the isolated primary refuses writes", FENCED, || {
        let mut wire = model
            .connect_inside(&lost)
            .map_err(|error| error.to_string())?;
        let reply = wire.call(&["SET", "written-inside-the-cut", "1"]);
        match reply.map_err(|error| error.to_string())? {
            Reply::Refused(reason) => Ok(reason),
            other => Err(format!("it answers {other}")),
        }
    });
    println!("fenced after {:?}", cut.elapsed());

    let promoted = model.promoted(&lost);
    println!("{} promoted after {:?}", promoted.name, cut.elapsed());
    writers.flowing(&model);
    println!("writes paused for {:?}", writers.longest_gap(cut));

    model.handle(&["heal", &lost.name]);
    let settled = model.settled(3, A_UNIT * 2);
    assert_ne!(
        settled.primary.name, lost.name,
        "the isolated unit does not become the primary again"
    );
    writers
        .verify(&model, settled.primary.address)
        .expect_lost_at_most(IN_FLIGHT);
}

#[test]
fn an_isolated_replica_does_not_interrupt_writes_and_catches_up() {
    let model = Model::new().detecting().with_units(3);
    let writers = Writers::start_usual(&model);
    let primary = model.settled(3, A_UNIT).primary;
    let units = model.units();
    let replica = units
        .iter()
        .find(|unit| unit.name != primary.name)
        .expect("a replica");
    let cut = Instant::now();
    model.handle(&["cut", &replica.name]);
    writers.flowing(&model);
    // Long enough for all Sentinels to declare the replica down.
    std::thread::sleep(Duration::from_secs(8));
    writers.flowing(&model);
    let gap = writers.longest_gap(cut);
    println!("writes paused for {gap:?}");
    model.handle(&["heal", &replica.name]);
    let settled = model.settled(3, A_UNIT * 2);
    assert_eq!(settled.primary.name, primary.name);
    writers
        .verify(&model, settled.primary.address)
        .expect_nothing_lost();
}
