//! A fuzzer begins with inputs of at most four bytes. These tests give both fuzz targets of the manual only such inputs.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_core::node::testing::{Cluster, Scenario};
use quorate_core::{Context, Typed, calls};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Bug {
    /// Needs commands in three terms, and so two elections.
    ThirdTerm,
    /// Needs a command after a node has loaded a snapshot.
    LostCache,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Flawed {
    terms: Vec<u64>,
    count: u64,
    #[serde(skip)]
    cached_count: u64,
    is_broken: bool,
}

#[calls]
impl Flawed {
    fn count(&mut self, context: Context, bug: Bug) {
        if self.terms.last() != Some(&context.term) {
            self.terms.push(context.term);
        }
        self.is_broken |= match bug {
            Bug::ThirdTerm => self.terms.len() == 3,
            Bug::LostCache => self.cached_count != self.count,
        };
        self.count += 1;
        self.cached_count = self.count;
    }

    fn after_load(&mut self) {}
}

/// Returns whether `target` fails for one of a fuzzer's first inputs.
fn fails_early(target: impl Fn(&[u8])) -> bool {
    (0..500u32).any(|number| catch_unwind(AssertUnwindSafe(|| target(&number.to_le_bytes()))).is_err())
}

#[test]
fn scenario_reaches_elections_and_snapshots_with_inputs_of_four_bytes() {
    for bug in [Bug::ThirdTerm, Bug::LostCache] {
        let scenario = Scenario::<Typed<Flawed>>::new()
            .commands([FlawedCommand::Count { bug }])
            .invariant(|state, _| assert!(!state.is_broken));
        assert!(fails_early(|input| scenario.fuzz(input)), "{bug:?}");
    }
}

#[test]
fn play_reaches_elections_and_snapshots_with_inputs_of_four_bytes() {
    for bug in [Bug::ThirdTerm, Bug::LostCache] {
        let target = |input: &[u8]| {
            let mut cluster = Cluster::<Typed<Flawed>>::of(3);
            cluster.play(input, &[FlawedCommand::Count { bug }], &[]);
            assert!(cluster.ids().all(|id| !cluster.state(id).is_broken));
        };
        assert!(fails_early(target), "{bug:?}");
    }
}
