//! Delta debugging: finds the smallest subset of a list that still fails.

/// Reduces a failing list until no part can be removed, by the algorithm of Zeller and Hildebrandt. `fails` is called with
/// candidates, each smaller than the last one that failed.
pub(crate) async fn smallest<T: Clone>(list: Vec<T>, mut fails: impl AsyncFnMut(&[T]) -> bool) -> Vec<T> {
    let mut failing = list;
    let mut parts = 2;
    while failing.len() > 1 {
        let size = failing.len().div_ceil(parts);
        let mut reduced = None;
        for start in (0..failing.len()).step_by(size) {
            let end = (start + size).min(failing.len());
            let without: Vec<T> = failing[..start].iter().chain(&failing[end..]).cloned().collect();
            if fails(&without).await {
                reduced = Some(without);
                break;
            }
        }
        match reduced {
            Some(without) => {
                failing = without;
                parts = parts.saturating_sub(1).max(2);
            }
            None if size == 1 => break,
            None => parts = (parts * 2).min(failing.len()),
        }
    }
    // The failure may not need any fault at all.
    if failing.len() == 1 && fails(&[]).await { Vec::new() } else { failing }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn the_required_items_are_found_in_a_long_list() {
        let list: Vec<u32> = (0..40).collect();
        let needed = [3, 17, 38];
        let found = run(smallest(list, async |part: &[u32]| needed.iter().all(|one| part.contains(one))));
        assert_eq!(found, needed);
    }

    #[test]
    fn a_single_cause_is_found_in_logarithmically_many_tries() {
        let mut tries = 0;
        let found = run(smallest((0..64).collect(), async |part: &[u32]| {
            tries += 1;
            part.contains(&41)
        }));
        assert_eq!(found, [41]);
        // Halving takes at most two tries per step.
        assert!(tries <= 2 * 6 + 2, "{tries}");
    }

    #[test]
    fn an_unconditional_failure_reduces_to_the_empty_list() {
        assert_eq!(run(smallest(vec![1, 2, 3], async |_: &[u32]| true)), Vec::<u32>::new());
    }

    #[test]
    fn a_failure_that_does_not_reproduce_keeps_the_whole_list() {
        assert_eq!(run(smallest(vec![1, 2, 3], async |_: &[u32]| false)), [1, 2, 3]);
    }
}
