//! The numbers in which replicas report their disk space (`owner::replication::space`). They are part of the protocol between nodes.
//!
//! Always holds: zero means that there is room.

use storage::Purpose;

/// The number of purposes that are stopped.
pub(crate) fn encode_stopped(last: Option<Purpose>) -> u8 {
    last.map_or(0, |purpose| purpose as u8 + 1)
}

pub(crate) fn decode_stopped(count: u64) -> Option<Purpose> {
    Purpose::ALL.get(usize::try_from(count.checked_sub(1)?).ok()?).copied()
}

/// Whole MiB, plus one.
pub(crate) fn encode_room(bytes: u64) -> u64 {
    (bytes >> 20) + 1
}

pub(crate) fn decode_room(number: u64) -> u64 {
    number.checked_sub(1).map_or(u64::MAX, |mebibytes| mebibytes.saturating_mul(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_keep_their_meaning() {
        let purposes =
            [Purpose::Background, Purpose::Write, Purpose::Replication, Purpose::Delete, Purpose::Compaction];
        for (number, stopped) in (0..).zip([None].into_iter().chain(purposes.map(Some))) {
            assert_eq!((encode_stopped(stopped), decode_stopped(number.into())), (number, stopped));
        }
        assert_eq!([0, 1, encode_room(3 << 20), u64::MAX].map(decode_room), [u64::MAX, 0, 3 << 20, u64::MAX]);
    }
}
