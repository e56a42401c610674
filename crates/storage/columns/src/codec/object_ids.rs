//! Sequences of object ids.
//!
//! A driver makes an id of the time in seconds (4 bytes), a constant of its process (5) and a counter (3). The processes go into a
//! dictionary, and a counter is stored as its distance from the previous one of the same process. If a client writes to its sources
//! in turn, that distance is constant within each source, and takes no space.

use super::numbering::number;
use super::{integers, varint};
use crate::damage::Result;

const COUNTER_BITS: u32 = 24;

pub(super) fn encode(ids: &[&[u8]], out: &mut Vec<u8>) {
    let big_endian = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | i64::from(*byte));
    let seconds: Vec<i64> = ids.iter().map(|id| big_endian(&id[..4])).collect();
    let (processes, codes) = number(ids.iter().map(|id| big_endian(&id[4..9])));
    let mut counters = vec![0; processes.len()];
    let step = |(id, code): (&&[u8], &i64)| {
        let counter = big_endian(&id[9..]);
        let distance = counter - std::mem::replace(&mut counters[*code as usize], counter);
        // The shorter way round, because counters wrap.
        distance << (i64::BITS - COUNTER_BITS) >> (i64::BITS - COUNTER_BITS)
    };
    let steps: Vec<i64> = ids.iter().zip(&codes).map(step).collect();
    varint::put_size(processes.len(), out);
    for sequence in [processes, codes, seconds, steps] {
        integers::encode(&sequence, out);
    }
}

pub(super) fn decode(input: &mut &[u8], count: usize) -> Result<Vec<[u8; 12]>> {
    let distinct = varint::get_size(input, count)?;
    let (processes, codes) =
        (integers::decode(input, distinct)?, integers::decode_below(input, count, distinct)?);
    let (seconds, steps) = (integers::decode(input, count)?, integers::decode(input, count)?);
    let mut counters = vec![0i64; distinct];
    let id = |((code, seconds), step): ((&i64, &i64), &i64)| {
        let (counter, mut id) = (&mut counters[*code as usize], [0; 12]);
        *counter = counter.wrapping_add(*step) & ((1 << COUNTER_BITS) - 1);
        id[..4].copy_from_slice(&(*seconds as u32).to_be_bytes());
        id[4..].copy_from_slice(&(processes[*code as usize] << COUNTER_BITS | *counter).to_be_bytes());
        id
    };
    Ok(codes.iter().zip(&seconds).zip(&steps).map(id).collect())
}
