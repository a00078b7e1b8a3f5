//! Selects the endpoint to connect to, and the pause before that.

use alloc::string::String;
use alloc::vec::Vec;

use crate::rng::Rng;
use crate::time::Micros;

/// Redirects that are followed without a pause. Members may disagree for a moment after an
/// election.
const MAX_REDIRECTS: u32 = 3;

/// After this many requests to retry, the clerk connects to another member.
const MAX_REFUSALS: u32 = 4;

/// The endpoints in random order, and the pause between attempts.
#[derive(Debug)]
pub(super) struct Endpoints {
    known: Vec<String>,
    next: usize,
    /// The target of a redirect. It is tried once, before all others.
    preferred: Option<String>,
    rng: Rng,
    failures: u32,
    /// Redirects since the last success.
    redirects: u32,
    backoff: (Micros, Micros),
}

impl Endpoints {
    pub(super) fn new(mut known: Vec<String>, seed: u64, backoff: (Micros, Micros)) -> Self {
        let mut rng = Rng::new(seed);
        for last in (1..known.len()).rev() {
            known.swap(last, rng.below(last as u64 + 1) as usize);
        }
        Self { known, next: 0, preferred: None, rng, failures: 0, redirects: 0, backoff }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// The endpoint to connect to next.
    pub(super) fn pick(&mut self) -> Option<String> {
        if let Some(preferred) = self.preferred.take() {
            // If it fails the search goes on behind it.
            if let Some(at) = self.known.iter().position(|known| *known == preferred) {
                self.next = at + 1;
            }
            return Some(preferred);
        }
        let at = self.next.checked_rem(self.known.len())?;
        self.next = at + 1;
        self.known.get(at).cloned()
    }

    /// Records a redirect to the leader. Returns `false` after too many redirects in a row: then a
    /// pause is better.
    pub(super) fn prefer(&mut self, endpoint: &str) -> bool {
        self.preferred = Some(endpoint.into());
        self.redirects = self.redirects.saturating_add(1);
        self.redirects <= MAX_REDIRECTS
    }

    /// Records a success.
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.redirects = 0;
    }

    /// Whether so many attempts failed that another endpoint should be tried.
    pub(super) fn fails_on(&self) -> bool {
        self.failures >= MAX_REFUSALS
    }

    /// Records a failure, and returns how long to pause. Half of the pause is random, so that
    /// clerks do not all return at once.
    pub(super) fn failed(&mut self) -> Micros {
        let (least, most) = self.backoff;
        let whole = least.saturating_mul(1 << self.failures.min(20)).min(most);
        self.failures = self.failures.saturating_add(1);
        whole - self.rng.below(whole / 2 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoints(seed: u64) -> Endpoints {
        Endpoints::new(["a", "b", "c"].map(String::from).to_vec(), seed, (10, 1000))
    }

    #[test]
    fn all_are_tried_in_a_drawn_order_and_a_redirect_comes_first() {
        let mut e = endpoints(3);
        let round: Vec<String> = (0..3).filter_map(|_| e.pick()).collect();
        let mut sorted = round.clone();
        sorted.sort();
        assert_eq!(sorted, ["a", "b", "c"]);
        e.prefer(&round[1]);
        assert_eq!((e.pick().as_deref(), e.pick().as_deref()), (Some(&*round[1]), Some(&*round[2])));
        e.prefer("elsewhere");
        assert_eq!((e.pick().as_deref(), e.pick().as_deref()), (Some("elsewhere"), Some(&*round[0])));
        let orders: alloc::collections::BTreeSet<_> = (0..50).map(|seed| endpoints(seed).known).collect();
        assert_eq!(orders.len(), 6);
        assert_eq!(Endpoints::new(Vec::new(), 1, (1, 2)).pick(), None);
    }

    #[test]
    fn backoff_doubles_to_its_limit_and_resets_on_success() {
        let mut e = endpoints(1);
        for whole in [10, 20, 40, 80, 160, 320, 640, 1000, 1000] {
            let pause = e.failed();
            assert!(pause <= whole && pause >= whole / 2, "{pause} of {whole}");
        }
        e.succeeded();
        assert!(e.failed() <= 10);
    }
}
