//! Compares the search with a brute-force enumeration of all interleavings, on random small flows.

use super::*;

/// A step waits for the usual outcome of `after`. It is refused after `unless`, and fails before `needs`, where those are of its own
/// service.
struct Rule {
    service: usize,
    after: Option<usize>,
    unless: usize,
    needs: usize,
    outcomes: usize,
}

struct Toy(Vec<Rule>);

/// The steps that are done, those that failed, and those with an unusual outcome, as bits.
type State = (u32, u32, u32);
/// The service and the rule.
type Step = (usize, usize);

impl Toy {
    fn next(&self, (done, failed, unusual): State, step: usize) -> Vec<State> {
        let Rule { service, unless, needs, outcomes, .. } = self.0[step];
        let is_done =
            |other: usize| (other != step && self.0[other].service == service).then_some(done >> other & 1 == 1);
        let failed = failed | u32::from(is_done(needs) == Some(false)) << step;
        let outcomes = (0..outcomes).filter(|_| is_done(unless) != Some(true));
        outcomes.map(|outcome| (done | 1 << step, failed, unusual | u32::from(outcome > 0) << step)).collect()
    }

    /// Collects the state in which each distinct interleaving ends.
    fn enumerate(&self, state: State, path: &[Choice<Step>], ends: &mut BTreeMap<Vec<Choice<Step>>, State>) {
        let mut has_ended = true;
        for step in self.steps(&state) {
            for (outcome, next) in self.next(state, step.1).into_iter().enumerate() {
                self.enumerate(next, &[path, &[(step, outcome)]].concat(), ends);
                has_ended = false;
            }
        }
        if has_ended {
            // The sort is stable, so it leaves only the sequence of each service.
            let mut path = path.to_vec();
            path.sort_by_key(|((service, _), _)| *service);
            ends.insert(path, state);
        }
    }
}

fn ending((done, ..): State) -> usize {
    done.count_ones() as usize
}

impl System for Toy {
    type State = State;
    type Step = Step;

    /// Rules share kinds, as the deliveries of one subscriber do.
    fn handler_of((service, rule): Step) -> HandlerId {
        HandlerId { service, handler: rule % 4 }
    }

    fn steps(&self, (done, _, unusual): &State) -> Vec<Step> {
        let went_well = |step: usize| (done & !unusual) >> step & 1 == 1;
        let open =
            self.0.iter().enumerate().filter(|(step, it)| done >> step & 1 == 0 && it.after.is_none_or(went_well));
        open.map(|(step, rule)| (rule.service, step)).collect()
    }

    async fn take(&mut self, state: &State, (_, step): Step) -> anyhow::Result<Taken<State>> {
        let outcomes = self.next(*state, step).into_iter();
        Ok(Taken::To(outcomes.map(|next| (next, (next.1 != state.1).then(String::new))).collect()))
    }

    async fn check(&mut self, state: &State, _: &[Choice<Step>]) -> anyhow::Result<Verdict> {
        Ok(Verdict { ending: ending(*state), problems: Vec::from_iter((state.1 != 0).then(String::new)) })
    }

    fn needed(&self, path: &[Choice<Step>]) -> Vec<Choice<Step>> {
        path.to_vec()
    }
}

#[tokio::test]
async fn the_counts_are_those_of_a_brute_force_enumeration_and_the_failure_is_real() {
    for seed in 0..400 {
        let mut random = fastrand::Rng::with_seed(seed);
        let rule = |step: usize| Rule {
            service: random.usize(..3),
            after: random.usize(..=step).checked_sub(1),
            unless: random.usize(..7),
            needs: random.usize(..7),
            outcomes: 1 + usize::from(random.u8(..5) == 0),
        };
        let mut toy = Toy((0..7).map(rule).collect());
        let mut ends = BTreeMap::new();
        toy.enumerate(State::default(), &[], &mut ends);
        let mut expected = Interleavings::default();
        for state in ends.into_values() {
            expected.by_ending.resize(expected.by_ending.len().max(ending(state) + 1), 0);
            expected.by_ending[ending(state)] += 1;
            expected.failed += u64::from(state.1 != 0);
        }

        let searched = search(&mut toy, State::default(), &mut drop).await.unwrap();
        assert_eq!(searched.interleavings, expected, "seed {seed}");
        let follow = |state, ((_, step), outcome): Choice<Step>| toy.next(state, step)[outcome];
        let failed = searched.failure.map(|(path, _)| path.into_iter().fold(State::default(), follow).1 != 0);
        assert_eq!(failed, (expected.failed > 0).then_some(true), "seed {seed}");
    }
}
