//! Random documents, written as bytes, so that they can have what no library writes: repeated names, and arrays with wrong keys.

use bytes::Bytes;
use document::{DocBuf, RawDoc};
use fastrand::Rng;

/// A type byte, and the bytes of a value.
pub(crate) type Raw = (u8, Vec<u8>);

const NAMES: [&str; 8] = ["a", "b", "c", "0", "", "a.b", "$x", "é"];
const TAGS: [u8; 27] =
    [3, 3, 3, 4, 4, 1, 1, 2, 2, 16, 16, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 17, 18, 19, 0x7F, 0xFF];

/// Runs a check with so many seeds.
pub(crate) fn for_seeds(count: u64, check: fn(&mut Rng)) {
    let first = crate::seed::seed();
    for seed in first..first + count {
        let outcome = std::panic::catch_unwind(|| check(&mut Rng::with_seed(seed)));
        assert!(outcome.is_ok(), "PSDB_SEED={seed} begins with this case");
    }
}

pub(crate) fn raw(documents: &[DocBuf]) -> Vec<RawDoc<'_>> {
    documents.iter().map(DocBuf::as_raw).collect()
}

pub(crate) fn fields<N: ToString>(fields: impl IntoIterator<Item = (N, Raw)>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, (tag, value)) in fields {
        bytes.extend([&[tag], name.to_string().as_bytes(), &[0], &value].concat());
    }
    [&(bytes.len() as u32 + 5).to_le_bytes()[..], &bytes, &[0]].concat()
}

pub(crate) fn valid(bytes: Vec<u8>) -> DocBuf {
    document::validate::into_document(Bytes::from(bytes)).expect("a valid document")
}

pub(crate) fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u32 + 1).to_le_bytes(), text.as_bytes(), &[0]].concat()
}

/// Documents that follow one random schema more or less.
pub(crate) fn documents(random: &mut Rng, count_max: usize) -> Vec<DocBuf> {
    let (schema, count) = (random.u64(..), random.usize(..=count_max));
    let mut generator = Generator { noise: [0, 0, 2, 30][random.usize(..4)], random, row: 0 };
    let document = |row| {
        generator.row = row as i64;
        valid(generator.document(&mut Rng::with_seed(schema), 3))
    };
    (0..count).map(document).collect()
}

/// The value of a row in a sequence whose kind the schema chooses.
pub(crate) fn number(schema: &mut Rng, random: &mut Rng, row: i64) -> i64 {
    let (start, factor) = (schema.i64(..) >> schema.u32(..64), [1, 1, 1_000, 1 << 40][schema.usize(..4)]);
    let offset = match schema.u8(..7) {
        0 => 0,
        1 => row,
        2 => row * row,
        3 => row / 20,
        4 => row * 100 + random.i64(-2..3),
        5 => random.i64(..) >> schema.u32(..64),
        _ => random.i64(0..4),
    };
    match schema.bool() && random.u8(..30) == 0 {
        true => [i64::MIN, i64::MAX, 0, random.i64(..)][random.usize(..4)],
        false => start.wrapping_add(offset.wrapping_mul(factor)),
    }
}

struct Generator<'a> {
    random: &'a mut Rng,
    /// How many of a hundred choices ignore the schema.
    noise: u8,
    row: i64,
}

impl Generator<'_> {
    fn deviates(&mut self) -> bool {
        self.random.u8(..100) < self.noise
    }

    fn document(&mut self, schema: &mut Rng, depth: usize) -> Vec<u8> {
        let mut all = Vec::new();
        for name in &NAMES[..schema.usize(depth..6)] {
            let name = if self.deviates() { NAMES[self.random.usize(..NAMES.len())] } else { name };
            all.push((name, self.value(schema.u64(..), depth)));
        }
        all.retain(|_| !self.deviates());
        if self.deviates() {
            self.random.shuffle(&mut all);
        }
        fields(all)
    }

    fn value(&mut self, schema: u64, depth: usize) -> Raw {
        let schema = &mut Rng::with_seed(if self.deviates() { self.random.u64(..) } else { schema });
        let tag = TAGS[schema.usize(if depth == 0 { 5 } else { 0 }..TAGS.len())];
        let number = number(schema, self.random, self.row);
        let (word, string) = (number.to_le_bytes(), text(&format!("{number}\0ü").repeat(schema.usize(..5))));
        let bytes = match tag {
            1 if self.deviates() => [-0.0, f64::INFINITY, f64::from_bits(!self.random.u64(..9))]
                [self.random.usize(..3)]
            .to_le_bytes()
            .into(),
            1 if schema.bool() => ((number % 100_000) as f64 / 100.0).to_le_bytes().into(),
            1 | 9 | 17 | 18 => word.into(),
            2 | 13 | 14 => string,
            3 => self.document(schema, depth - 1),
            4 => {
                let (schema, first) = (schema.u64(..), usize::from(self.deviates()));
                fields((first..self.random.usize(..5)).map(|key| (key, self.value(schema, depth - 1))))
            }
            5 => [&[8, 0, 0, 0, 0x80][..], &word].concat(),
            7 => [&word[..4], &number.to_be_bytes()].concat(),
            8 => vec![word[0] & 1],
            11 => format!("{number}\0i\0").into(),
            12 => [string, vec![7; 12]].concat(),
            15 => [&(string.len() as u32 + 9).to_le_bytes()[..], &string, &[5, 0, 0, 0, 0]].concat(),
            16 => word[..4].into(),
            19 => [word, (0x303C_i64 << 48 | number & 1).to_le_bytes()].concat(),
            _ => Vec::new(),
        };
        (tag, bytes)
    }
}
