//! A primary that is only busy stays the primary, and the load generator that shows it notices lost writes.

use std::net::SocketAddr;

use testkit::{
    load::{Load, Shape},
    model::{A_UNIT, Model, SERVER_PORT},
    wire::Wire,
};

#[test]
fn an_endless_script_that_has_not_written_is_ended_without_a_failover() {
    let model = Model::new().detecting().with_units(3);
    let primary = model.settled(3, A_UNIT).primary;
    let address = SocketAddr::new(primary.address, SERVER_PORT);
    let mut wire = Wire::connect(
        address,
        "charmed-operator",
        &model.passwords().server,
        A_UNIT,
    )
    .unwrap();
    let library =
        "#!lua name=endless\nredis.register_function('spin', function() while true do end end)";
    wire.call(&["FUNCTION", "LOAD", library]).unwrap();
    for command in [["EVAL", "while true do end", "0"], ["FCALL", "spin", "0"]] {
        let reply = wire.call(&command).unwrap().to_string();
        assert!(reply.contains("killed"), "{reply}");
        assert_eq!(model.settled(3, A_UNIT).primary.name, primary.name);
    }
    let detail = model.run(&primary.name, "status-detail", &[]).all();
    assert!(detail.contains("5 s for a silent server"), "{detail}");
}

#[test]
fn the_load_generator_counts_the_writes_that_are_gone() {
    let model = Model::deployed(1);
    let address = model.unit("valkey/0").address;
    let start = || {
        Load::start(
            &model,
            address,
            Shape {
                connections: 2,
                ..Shape::small(1)
            },
        )
    };
    let (lost, all) = start().lost();
    assert!(lost == 0 && all > 0, "{lost} of {all}");
    let load = start();
    let before = load.period(&model).writes;
    model.server(address).unwrap().call(&["FLUSHALL"]).unwrap();
    // Each connection may have had one batch on its way.
    for _ in 0..3 {
        load.period(&model);
    }
    let (lost, all) = load.lost();
    assert!((before..all).contains(&lost), "{lost} of {all}");
}
