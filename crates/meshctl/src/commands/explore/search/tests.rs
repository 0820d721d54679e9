//! Compares the search with a brute-force enumeration of all interleavings, on random small flows.

use std::collections::BTreeMap;

use super::*;

/// A step waits for `after`. It is refused after `unless`, and fails before `needs`, where those are of its own service.
struct Rule {
    service: usize,
    after: Option<usize>,
    unless: usize,
    needs: usize,
}

struct Toy(Vec<Rule>);

/// The steps that are done, and those that failed, as bits.
type State = (u32, u32);
/// The service and the rule.
type Step = (usize, usize);

impl Toy {
    fn next(&self, (done, failed): State, step: usize) -> Option<State> {
        let Rule { service, unless, needs, .. } = self.0[step];
        let is_done =
            |other: usize| (other != step && self.0[other].service == service).then_some(done >> other & 1 == 1);
        (is_done(unless) != Some(true))
            .then(|| (done | 1 << step, failed | u32::from(is_done(needs) == Some(false)) << step))
    }

    /// Lists every path, with its state and whether it is complete.
    fn interleavings(&self, state: State, path: &[Step]) -> Vec<(Vec<Step>, State, bool)> {
        let taken = self.steps(&state).into_iter().filter_map(|step| Some((step, self.next(state, step.1)?)));
        let mut all: Vec<_> =
            taken.flat_map(|(step, next)| self.interleavings(next, &[path, &[step]].concat())).collect();
        all.push((path.to_vec(), state, all.is_empty()));
        all
    }
}

impl System for Toy {
    type State = State;
    type Step = Step;

    fn service_of((service, _): Self::Step) -> usize {
        service
    }

    fn steps(&self, (done, _): &State) -> Vec<Self::Step> {
        let is_done = |step: usize| done >> step & 1 == 1;
        let open = self.0.iter().enumerate().filter(|(step, rule)| !is_done(*step) && rule.after.is_none_or(is_done));
        open.map(|(step, rule)| (rule.service, step)).collect()
    }

    async fn take(&mut self, state: &State, (_, step): Self::Step) -> anyhow::Result<Taken<State>> {
        Ok(self
            .next(*state, step)
            .map_or(Taken::Refused, |next| Taken::To(next, (next.1 != state.1).then(String::new))))
    }

    async fn check(&mut self, (_, failed): &State, _: &[Self::Step]) -> anyhow::Result<Vec<String>> {
        Ok(Vec::from_iter((*failed != 0).then(String::new)))
    }
}

#[tokio::test]
async fn the_counts_and_the_shortest_failure_are_those_of_a_brute_force_enumeration() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let rule = |step: usize| Rule {
            service: random.usize(..3),
            after: random.usize(..=step).checked_sub(1),
            unless: random.usize(..7),
            needs: random.usize(..7),
        };
        let mut toy = Toy((0..7).map(rule).collect());
        let paths = toy.interleavings((0, 0), &[]);
        let shortest = paths.iter().filter(|(_, (_, failed), _)| *failed != 0).map(|(path, ..)| path.len()).min();
        let mut distinct = BTreeMap::new();
        for (mut path, (_, failed), _) in paths.into_iter().filter(|(.., is_complete)| *is_complete) {
            // The sort is stable, so it leaves only the sequence of each service.
            path.sort_by_key(|(service, _)| *service);
            distinct.insert(path, u64::from(failed != 0));
        }

        let searched = search(&mut toy, (0, 0), &mut drop).await.unwrap();
        assert_eq!(
            searched.interleavings,
            Interleavings { all: distinct.len() as u64, failed: distinct.values().sum() },
            "seed {seed}"
        );
        assert_eq!(searched.failure.map(|(path, _)| path.len()), shortest, "seed {seed}");
    }
}
