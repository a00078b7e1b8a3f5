//! Tests of a stopping node whose leader has an older build. `tests/simulation/departures.rs` has the cases in which all
//! builds are equal.

use super::*;
use crate::codec::announcement::Announcement;
use crate::node::network::links::Incarnation;

/// A build before link level 6 closes the link if it gets `Retiring`, and tries only one successor.
#[test]
fn stopping_node_takes_over_from_an_older_build_and_hands_over_to_a_third_node() {
    for bug in ["uninformed-leader-is-ignored", "leadership-returns-to-the-predecessor"] {
        holds_only_without(bug, || {
            let mut world = World::running(3);
            world.run_for(100_000);
            world.ask(world.leader(), Request::Transfer(Some(NodeId(1))));
            world.run_for(100_000);
            let links = &mut world.machine(2).node.as_mut().unwrap().links;
            let known = links.incarnation(NodeId(1)).unwrap();
            let announcement = Announcement { link_level: 5, ..known.announcement };
            links.set_incarnation(NodeId(1), Incarnation { announcement, ..known });

            // `TimeoutNow` reaches node 2 in the step in which it begins to stop.
            world.held = [world.link(1, 2), world.link(2, 1)].into();
            let transfer = world.ask(1, Request::Transfer(Some(NodeId(2))));
            world.run_until(1_000, |world| !world.kept.is_empty());
            world.tell(2, Event::Stop);
            world.release();
            world.run_until(50_000, |world| world.machines[&2].stopped && world.node(3).leads());
            assert_eq!(world.answer(1, transfer), Outcome::Transferred);
        });
    }
}
