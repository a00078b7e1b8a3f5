//! Records which events, actions and options of a node the simulations of this thread have met.
//!
//! No single kind of simulation meets them all, and most return no counters. So the record belongs to the thread.

use std::cell::Cell;

use crate::internal::census::{EVENTS, place_of_action, place_of_event, switches};
use crate::node::{Action, Event, Options};
use crate::replica::StateMachine;

thread_local! {
    /// A bit for each event and each action, and then two for each option: off and on.
    static MET: Cell<u128> = const { Cell::new(0) };
}

const FIRST_OPTION: usize = EVENTS.len() + crate::internal::census::ACTIONS.len();

fn note(place: usize) {
    MET.set(MET.get() | 1 << place);
}

pub(in crate::sim) fn note_event<S: StateMachine>(event: &Event<S>) {
    note(place_of_event(event));
}

pub(in crate::sim) fn note_action<S: StateMachine>(action: &Action<S>) {
    note(EVENTS.len() + place_of_action(action));
}

pub(in crate::sim) fn note_options(options: &Options) {
    for (place, (_, is_on)) in switches(options).into_iter().enumerate() {
        note(FIRST_OPTION + 2 * place + usize::from(is_on));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::census::ACTIONS;
    use crate::sim::workload::KvWorkload;
    use crate::sim::{Plan, comeback, run, server};

    fn missed() -> Vec<String> {
        let options =
            switches(&Options::default()).map(|(name, _)| ["off", "on"].map(|it| format!("{name} {it}")));
        let names = EVENTS.iter().chain(ACTIONS).map(|it| (*it).into()).chain(options.into_iter().flatten());
        names.enumerate().filter(|(place, _)| MET.get() >> place & 1 == 0).map(|(_, name)| name).collect()
    }

    #[test]
    #[ignore = "slow; see .ci/release rules"]
    fn simulations_meet_every_event_action_and_option_of_a_node() {
        MET.set(0);
        assert_eq!(missed().len(), FIRST_OPTION + 2 * switches(&Options::default()).len());
        let wiped = comeback::REPAIR.iter().find(|it| it.name == "wiped_minority").expect("a scenario");
        (wiped.run)(3).expect("no violation");
        for seed in (0..60).take_while(|_| !missed().is_empty()) {
            assert_eq!(run(&Plan::draw(seed, None, None, 10), KvWorkload::draw(seed)).violation, None);
            if seed < 10 {
                server::run(seed).expect("no violation");
            }
        }
        assert_eq!(missed(), [""; 0]);
    }
}
