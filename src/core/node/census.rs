//! Names every event, action and option of a node, so that the simulator can check that it meets them all.
//!
//! The matches are exhaustive, which only this crate can make them. So a new variant or option does not compile until
//! it is listed here, and the simulator's census then fails until a run has met it.

use super::options::Advice;
use super::{Action, Event, Options};
use crate::replica::StateMachine;
use crate::rng::Rng;

macro_rules! variants {
    ($list:ident, $place:ident, $type:ident: $($variant:ident)*) => {
        /// The names of the variants.
        pub const $list: &[&str] = &[$(concat!(stringify!($type), "::", stringify!($variant))),*];

        /// Returns the place of the variant of `value` in the list of names.
        pub fn $place<S: StateMachine>(value: &$type<S>) -> usize {
            enum Place { $($variant),* }
            match value {
                $($type::$variant { .. } => Place::$variant as usize,)*
            }
        }
    };
}

variants! { EVENTS, place_of_event, Event:
    DiskDone DiskRoom Descriptors DiskFree JobDone ScriptDone TaskDone LinkOpened DialFailed LinkFrame LinkProgress LinkClosed
    Request Listen Observe Announce Vitals ConnectionClosed TakeSnapshot Drain Stop Wake
}

variants! { ACTIONS, place_of_action, Action:
    Log Job RunScript RunTask Dial Send CloseLink Reply WakeAt Discard Note Warn Deliver Dismiss Invalidate Stopped Halt
}

/// Returns the name of each of the `options`, and whether it is on.
pub fn switches(options: &Options) -> [(&'static str, bool); 13] {
    let Options {
        is_thrifty,
        gathering,
        replies_in_chunks,
        heavy_work,
        entry_cost,
        closes_silent_links,
        scrub_interval,
        repairs_itself,
        may_found,
        keeps_segments,
        max_tracked_keys,
        prefers_snapshots,
        advice,
        cluster_version: _,
        // `tests/groups` simulates the members of hosts.
        hosted: _,
    } = *options;
    [
        ("thrifty", is_thrifty),
        ("gathering", gathering > 0),
        ("chunked_replies", replies_in_chunks),
        ("heavy_work", heavy_work.is_some()),
        ("entry_cost", entry_cost.is_some()),
        ("keep_alive", closes_silent_links),
        ("scrub_interval", scrub_interval.is_some()),
        ("self_repair", repairs_itself),
        ("may_found", may_found != Some(false)),
        ("keep_segments", keeps_segments),
        ("max_tracked_keys", max_tracked_keys < usize::MAX),
        ("prefer_snapshots", prefers_snapshots),
        ("advice of methods", advice == Advice::Methods),
    ]
}

/// Draws each option at random. Self-repair and founding stay as in the presets, because they change what an operator
/// must do. The scenarios that play such an operator set them.
pub fn draw(rng: &mut Rng) -> Options {
    let mut is_on = || rng.chance(1, 2);
    Options {
        cluster_version: crate::raft::CLUSTER_VERSION,
        hosted: None,
        is_thrifty: is_on(),
        gathering: if is_on() { 3_000 } else { 0 },
        replies_in_chunks: is_on(),
        heavy_work: is_on().then_some(10_000),
        entry_cost: is_on().then_some(0),
        closes_silent_links: is_on(),
        scrub_interval: is_on().then_some(4_000_000),
        repairs_itself: true,
        may_found: Some(true),
        keeps_segments: is_on(),
        max_tracked_keys: if is_on() { 2 } else { usize::MAX },
        prefers_snapshots: is_on(),
        advice: if is_on() { Advice::Methods } else { Advice::Commands },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names_of(options: &Options) -> Vec<&'static str> {
        switches(options).into_iter().filter(|it| it.1).map(|it| it.0).collect()
    }

    #[test]
    fn switches_name_the_options_that_a_preset_turns_on() {
        assert_eq!(names_of(&Options::default()), ["may_found"]);
        let embedded =
            ["gathering", "keep_alive", "scrub_interval", "self_repair", "may_found", "advice of methods"];
        assert_eq!(names_of(&Options::embedded()), embedded);
    }

    #[test]
    fn draws_vary_each_option_except_for_self_repair_and_founding() {
        let mut rng = Rng::new(1);
        let draws = [(); 32].map(|()| switches(&draw(&mut rng)));
        let fixed = draws[0].into_iter().filter(|switch| draws.iter().all(|it| it.contains(switch)));
        assert_eq!(Vec::from_iter(fixed), [("self_repair", true), ("may_found", true)]);
    }
}
