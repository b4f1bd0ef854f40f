//! Chooses the segment to evict from the hot tier's cache of frequently read needles.
//!
//! To *promote* a needle is to add it to the cache.

/// Takes sampled read counts for each segment, oldest first. Returns the position of the segment with the
/// largest share of rarely read needles, and the threshold for "rarely": the 10th percentile of all counts.
///
/// The threshold must describe the whole cache. One taken from a single segment of popular needles would be
/// so high that nothing is promoted any more.
pub(super) fn choose(segments: &[Vec<u16>]) -> (usize, u16) {
    let mut all = segments.concat();
    all.sort_unstable();
    let threshold = all.get(all.len() / 10).copied().unwrap_or(0);
    let kept_share = |counts: &[u16]| {
        1_000 * counts.iter().filter(|count| **count > threshold).count() / counts.len().max(1)
    };
    let least_read = segments.iter().enumerate().min_by_key(|(_, counts)| kept_share(counts));
    (least_read.map_or(0, |(at, _)| at), threshold)
}

#[cfg(test)]
mod tests {
    use super::choose;

    #[test]
    fn popular_old_segment_is_kept_and_does_not_set_the_threshold() {
        assert_eq!(choose(&[vec![900; 10], vec![2, 2, 2, 2, 3, 9, 9, 9, 9, 9], vec![2, 50, 50, 50]]), (1, 2));
    }

    #[test]
    fn ties_evict_the_oldest_segment() {
        assert_eq!(choose(&[vec![5, 5], vec![5]]), (0, 5));
        assert_eq!(choose(&[vec![5, 6], vec![]]), (1, 5));
    }
}
