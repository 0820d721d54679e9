//! Sets of buckets, and their assignment to replicas.

use std::ops::{BitAnd, BitOr, Sub};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use uuid::Uuid;

/// The number of buckets in which subjects end.
pub const BUCKETS: usize = 64;

/// A set of the 64 buckets in which subjects end, one bit for each.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Buckets(u64);

impl Buckets {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const ALL: Self = Self(u64::MAX);

    /// The buckets of `replica`, which is among the distinct `replicas`. Shares differ by at most one bucket.
    ///
    /// This is rendezvous hashing with bounded loads, so most buckets stay where they are when a replica comes or goes.
    /// Replicas of different builds must compute the same result.
    pub(crate) fn assigned(replica: Uuid, replicas: &[Uuid]) -> Self {
        let mut bids: Vec<(usize, usize)> =
            (0..replicas.len()).flat_map(|bidder| (0..BUCKETS).map(move |bucket| (bidder, bucket))).collect();
        bids.sort_by_cached_key(|(bidder, bucket)| Sha256::digest(format!("{}.{bucket}", replicas[*bidder])));
        let mut shares = vec![Self::NONE; replicas.len()];
        let mut free = Self::ALL;
        for most in [BUCKETS / replicas.len(), BUCKETS.div_ceil(replicas.len())] {
            for &(bidder, bucket) in &bids {
                if free.contains(bucket) && shares[bidder].len() < most {
                    shares[bidder] = shares[bidder] | Self::only(bucket);
                    free = free - Self::only(bucket);
                }
            }
        }
        replicas.iter().position(|it| *it == replica).map_or(Self::NONE, |own| shares[own])
    }

    pub(crate) fn only(bucket: usize) -> Self {
        Self(1 << bucket)
    }

    pub(crate) fn contains(self, bucket: usize) -> bool {
        !(self & Self::only(bucket)).is_empty()
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..BUCKETS).filter(move |bucket| self.contains(*bucket))
    }
}

/// The union.
impl FromIterator<Self> for Buckets {
    fn from_iter<T: IntoIterator<Item = Self>>(sets: T) -> Self {
        sets.into_iter().fold(Self::NONE, BitOr::bitor)
    }
}

impl BitOr for Buckets {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Buckets {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Buckets {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bucket_has_one_owner_and_shares_are_even() {
        for count in [1, 2, 3, 4, 7, 20] {
            let mut replicas: Vec<Uuid> = (0..count).map(Uuid::from_u128).collect();
            let mut shares = Vec::new();
            for _ in 0..count {
                // Each replica lists the others in its own order.
                replicas.rotate_left(1);
                shares.push(Buckets::assigned(replicas[0], &replicas));
            }
            assert_eq!(shares.iter().copied().collect::<Buckets>(), Buckets::ALL);
            assert_eq!(shares.iter().map(|share| share.len()).sum::<usize>(), BUCKETS);
            let even = BUCKETS / shares.len()..=BUCKETS.div_ceil(shares.len());
            assert!(shares.iter().all(|share| even.contains(&share.len())), "{shares:?}");
        }
    }
}
