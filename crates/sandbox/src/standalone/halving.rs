//! Finds the items of a long list that are needed, in few experiments. No I/O.

/// Up to this many items, it is first tried whether any is needed. Putting a longer list back would cost more than that saves.
const FEW: usize = 10_000;

/// The positions of those of `count` items without which an experiment fails. It ends early with one more than `most`.
///
/// `suffices` gets some positions and a further one, and makes an experiment with the former and with all items from the latter
/// on. It has to pass with all items. Ever longer runs of items are left out until that fails, and the last run is then halved.
/// So a list whose items are all needed shows that at once, and a long list with few takes two experiments for each halving.
pub(super) async fn needed(
    count: usize,
    most: usize,
    mut suffices: impl AsyncFnMut(&[usize], usize) -> anyhow::Result<bool>,
) -> anyhow::Result<Vec<usize>> {
    let mut needed = Vec::new();
    if count == 0 || (count <= FEW && suffices(&needed, count).await?) {
        return Ok(needed);
    }
    let mut from = 0;
    let mut run = 1;
    while from < count && needed.len() <= most {
        let mut end = count.min(from + run);
        if suffices(&needed, end).await? {
            from = end;
            run *= 2;
            continue;
        }
        while end - from > 1 {
            let middle = from.midpoint(end);
            if suffices(&needed, middle).await? { from = middle } else { end = middle }
        }
        needed.push(from);
        from = end;
        run = 1;
    }
    Ok(needed)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn search(count: usize, wanted: &[usize]) -> (Vec<usize>, usize) {
        let mut experiments = 0;
        let suffices = async |kept: &[usize], from: usize| {
            experiments += 1;
            Ok(wanted.iter().all(|item| *item >= from || kept.contains(item)))
        };
        (needed(count, 100, suffices).await.unwrap(), experiments)
    }

    #[tokio::test]
    async fn exactly_the_needed_items_are_found_in_few_experiments() {
        for subset in 0..256_usize {
            let wanted = Vec::from_iter((0..8).filter(|item| subset >> item & 1 == 1));
            assert_eq!(search(8, &wanted).await.0, wanted);
        }
        let (found, experiments) = search(1_000_000, &[17, 654_321, 999_999]).await;
        assert!(found == [17, 654_321, 999_999] && experiments <= 3 * 2 * 20, "{found:?} in {experiments}");
        let (found, experiments) = search(1_000_000, &Vec::from_iter(0..1000)).await;
        assert_eq!((found.len(), experiments), (101, 101));
    }
}
