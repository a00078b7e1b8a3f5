//! Chooses the endpoint that a clerk connects to next, and computes the backoff between attempts. Endpoints are
//! tried round-robin in a shuffled order, and the target of a redirect is tried first.

use alloc::string::String;
use alloc::vec::Vec;

use crate::rng::Rng;
use crate::time::Micros;

/// The number of consecutive redirects that are followed without a backoff. Just after an election, members may
/// disagree about the leader and redirect in a circle.
const MAX_REDIRECTS: u32 = 3;

/// The number of consecutive failures after which a further "try again" reply makes the clerk connect to
/// another member.
const MAX_REFUSALS: u32 = 4;

/// The known endpoints in shuffled order, and the state of the exponential backoff.
#[derive(Debug)]
pub(super) struct Endpoints {
    known: Vec<String>,
    next: usize,
    /// The target of the latest redirect, which is tried once before all other endpoints.
    preferred: Option<String>,
    rng: Rng,
    failures: u32,
    /// The number of redirects since the last success.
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

    /// Returns the endpoint to connect to next, or `None` if there are no endpoints.
    pub(super) fn pick(&mut self) -> Option<String> {
        if let Some(preferred) = self.preferred.take() {
            // If the preferred endpoint fails, continue with the endpoint that follows it in the list.
            if let Some(at) = self.known.iter().position(|known| *known == preferred) {
                self.next = at + 1;
            }
            return Some(preferred);
        }
        let at = self.next.checked_rem(self.known.len())?;
        self.next = at + 1;
        self.known.get(at).cloned()
    }

    /// Records a redirect to `endpoint`, which will be tried next. Returns `false` after too many consecutive
    /// redirects, in which case the caller should back off first.
    pub(super) fn prefer(&mut self, endpoint: &str) -> bool {
        self.preferred = Some(endpoint.into());
        self.redirects = self.redirects.saturating_add(1);
        self.redirects <= MAX_REDIRECTS
    }

    /// Records a success, which resets the backoff and the redirect count.
    pub(super) fn succeeded(&mut self) {
        self.failures = 0;
        self.redirects = 0;
    }

    /// Returns whether at least `MAX_REFUSALS` attempts in a row have failed, so that another endpoint should
    /// be tried.
    pub(super) fn fails_on(&self) -> bool {
        self.failures >= MAX_REFUSALS
    }

    /// Records a failure and returns the backoff. Random jitter shortens the backoff by up to half, so that
    /// clerks do not all retry at the same moment.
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
    fn client_tries_a_redirect_target_before_its_other_endpoints() {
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
