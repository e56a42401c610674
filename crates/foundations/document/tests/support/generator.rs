//! Random documents, and stages about them.

use bson::{Bson, DateTime, Document, bson, doc};
use document::{Collation, DocRef, Random, Variables};

/// Names of different lengths, two of which differ only in their middle.
const NAMES: [&str; 5] = ["a", "bb", "quantity", "a_very_long_x_field_name", "a_very_long_y_field_name"];
const KINDS: usize = 10;

/// Generates documents in which each name has a usual type, and stages about them.
pub(crate) struct Generator {
    random: Random,
    kinds: [usize; NAMES.len()],
    /// One in so many values is odd.
    rarity: usize,
    /// One in so many numbers and dates is at a limit.
    calmness: usize,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Generator {
        let plain = Generator { random: Random::new(seed), kinds: [0; NAMES.len()], rarity: 1, calmness: 1 };
        let kinds = plain.pick(&[3, 6, KINDS]);
        Generator {
            kinds: NAMES.map(|_| plain.below(kinds)),
            rarity: plain.pick(&[3, 15, 200, 9_999]),
            calmness: plain.pick(&[8, 100, 9_999]),
            ..plain
        }
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        (self.random.next_u64() % bound as u64) as usize
    }

    pub(crate) fn pick<T: Clone>(&self, values: &[T]) -> T {
        values[self.below(values.len())].clone()
    }

    pub(crate) fn variables(&self) -> Variables {
        let caseless =
            || Collation::parse(DocRef::Tree(&doc! { "locale": "en", "strength": 1 })).expect("valid");
        Variables::default().with_collation(if self.below(4) == 0 {
            caseless()
        } else {
            Collation::default()
        })
    }

    fn word<'w>(&self, words: &'w str) -> &'w str {
        self.pick(&words.split(' ').collect::<Vec<_>>())
    }

    fn several<T>(&self, min: usize, one: impl Fn() -> T) -> Vec<T> {
        (0..min + self.below(3)).map(|_| one()).collect()
    }

    fn is_odd(&self) -> bool {
        self.below(self.rarity) == 0
    }

    fn value(&self, usual: usize) -> Bson {
        let small = self.below(5) as i32 - 1;
        match (if self.is_odd() { self.below(KINDS) } else { usual }, self.below(self.calmness) == 0) {
            (0, true) => self.pick(&[i32::MAX, i32::MIN]).into(),
            (0, _) => small.into(),
            (1, true) => self.pick(&[i64::MAX, i64::MIN, (1 << 53) + 1]).into(),
            (1, _) => i64::from(small).into(),
            (2, true) => self.pick(&[f64::NAN, f64::INFINITY, -0.0, 0.1, 2_f64.powi(53)]).into(),
            (2, _) => (f64::from(small) / self.pick(&[2.0, 2.0, 0.7])).into(),
            (3, _) => self.pick(&["", "a", "A", "b", "ä", "a\0", "12"]).into(),
            (4, true) => self.pick(&[DateTime::MIN, DateTime::MAX]).into(),
            (4, _) => DateTime::from_millis(
                i64::from(small) * self.pick(&[987_654_321_987, 1_800_000, 7_000_000_000])
                    + self.pick(&[0, 1_774_746_000_000, 1_774_745_999_999]) * (self.kinds[0] % 2) as i64,
            )
            .into(),
            (5, _) => (small > 0).into(),
            (6, _) => Bson::Null,
            (7, _) => self.several(0, || self.value(self.below(4))).into(),
            (8, _) => bson!({ "a": self.value(0) }),
            _ => {
                let decimal = Bson::Decimal128("1.0".parse().expect("a decimal"));
                self.pick(&[
                    decimal,
                    Bson::MinKey,
                    Bson::MaxKey,
                    Bson::Undefined,
                    Bson::Symbol("a".into()),
                    bson::oid::ObjectId::from_bytes([small as u8; 12]).into(),
                ])
            }
        }
    }

    fn fields(&self) -> Document {
        NAMES
            .iter()
            .zip(self.kinds)
            .filter(|_| !self.is_odd())
            .map(|(name, kind)| ((*name).to_owned(), self.value(kind)))
            .collect()
    }

    pub(crate) fn document(&self) -> Document {
        let or_odd = |usual: Bson| if self.is_odd() { self.value(self.below(KINDS)) } else { usual };
        let mut document = self.fields();
        document.insert("items", or_odd(self.several(0, || or_odd(self.fields().into())).into()));
        let tags = or_odd(self.several(0, || self.value(self.kinds[0])).into());
        document.insert("in", or_odd(bson!({ "tags": tags, "a": self.value(self.kinds[0]) })));
        document
    }

    /// A path, and the usual type of its values.
    pub(crate) fn path(&self) -> (&'static str, usize) {
        match self.below(NAMES.len() + 3) {
            name if name < NAMES.len() => (NAMES[name], self.kinds[name]),
            _ => (
                self.pick(&[
                    "in",
                    "in.a",
                    "in.tags",
                    "in.tags",
                    "in.tags.0",
                    "items.a",
                    "items.a",
                    "a.a",
                    "items",
                    "items.1.a",
                    "items.a.a",
                    "none",
                ]),
                self.kinds[0],
            ),
        }
    }

    fn list(&self, depth: usize) -> Bson {
        let input = self.pick(&["$items", "$items", "$in.tags", "$items.a", "$a"]);
        match self.below(3) {
            0 => bson!({ "$filter": { "input": input, "cond": self.expression(depth, "$$this.") } }),
            1 => bson!({ "$map": { "input": self.list(0), "in": self.expression(depth, "$$this.") } }),
            _ => input.into(),
        }
    }

    fn expression(&self, depth: usize, root: &str) -> Bson {
        let inner = || self.expression(self.below(depth), root);
        match if depth == 0 { self.below(4) } else { 4 + self.below(22) } {
            0 => bson!({ "$literal": self.value(self.path().1) }),
            1 if root != "$" => self.pick(&["$$this", "$$this", "$a", "$$REMOVE"]).into(),
            1..4 => format!("{root}{}", self.path().0).into(),
            4 => bson!({ self.pick(&["$add", "$multiply"]): self.several(1, inner) }),
            5 => bson!({ self.pick(&["$subtract", "$divide", "$mod"]): [inner(), inner()] }),
            6 => {
                bson!({ self.pick(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte", "$cmp"]): [inner(), inner()] })
            }
            7 => bson!({ self.pick(&["$and", "$or", "$ifNull"]): self.several(2, inner) }),
            8 => bson!({ "$cond": [{ "$not": [inner()] }, inner(), inner()] }),
            9 => {
                bson!({ "$switch": { "branches": self.several(1, || doc! { "case": inner(), "then": inner() }) } })
            }
            10 => bson!({ "$in": [inner(), self.several(0, || self.value(self.path().1))] }),
            11 | 13 | 14 => {
                let name = self.kinds.iter().position(|kind| *kind == 4);
                self.of_date(name.map_or_else(
                    || bson!({ "$toDate": { "$toLong": inner() } }),
                    |name| format!("{root}{}", NAMES[name]).into(),
                ))
            }
            15 => {
                bson!({ self.word("$abs $floor $ceil $round $sqrt $toInt $toLong $toDouble $toDecimal"): [inner()] })
            }
            16 => {
                bson!({ self.word("$toString $toUpper $toBool $type $isNumber $isArray $strLenCP"): [inner()] })
            }
            17 => {
                bson!({ self.word("$round $trunc $max $sum $pow"): [inner(), self.pick(&[inner(), 1.into()])] })
            }
            18 => self.pick(&[
                bson!({ "$ifNull": [{ "a": inner(), "b": inner() }, 0] }),
                bson!({ "$ifNull": [[inner(), inner()], 0] }),
            ]),
            19 => {
                bson!({ "$let": { "vars": { "this": self.pick(&[inner(), "$$ROOT".into()]) }, "in": self.expression(depth - 1, "$$this.") } })
            }
            20 => {
                let body = bson!({ self.word("$add $max $ifNull"): ["$$value", self.expression(depth - 1, "$$this.")] });
                bson!({ "$reduce": { "input": self.list(0), "initialValue": inner(), "in": body } })
            }
            21 => {
                bson!({ self.word("$first $last $anyElementTrue $allElementsTrue $reverseArray"): [self.list(depth - 1)] })
            }
            22 => self.pick(&[
                bson!({ "$arrayElemAt": [self.list(0), self.below(5) as i32 - 2] }),
                bson!({ "$in": [self.value(self.kinds[0]), self.list(0)] }),
                bson!({ "$regexMatch": { "input": { "$toString": inner() }, "regex": "^[a1]" } }),
                bson!({ "$convert": { "input": inner(), "to": "int", "onError": inner() } }),
            ]),
            12 => self.list(depth - 1),
            _ => bson!({ self.pick(&["$size", "$sum", "$avg", "$min", "$max"]): self.list(depth - 1) }),
        }
    }

    pub(crate) fn of_date(&self, date: Bson) -> Bson {
        let (zone, unit) = (
            self.word("UTC +05:30 Europe/Paris"),
            self.word("year quarter month week day hour minute second millisecond"),
        );
        let parts = "$year $month $dayOfMonth $dayOfWeek $dayOfYear $hour $minute $second $millisecond $week $isoWeek $isoWeekYear $isoDayOfWeek";
        match self.below(6) {
            0 => {
                bson!({ "$dateTrunc": { "date": date, "unit": unit, "binSize": self.pick(&[1, 7]), "timezone": zone } })
            }
            1 => {
                bson!({ "$dateToString": { "date": date, "format": self.word("%Y-%m %G%V %d%H %M %S %H%z %%d%L x"), "timezone": zone } })
            }
            2 => {
                bson!({ "$dateDiff": { "startDate": date, "endDate": self.value(4), "unit": unit, "timezone": zone } })
            }
            3 => {
                bson!({ self.word("$dateAdd $dateSubtract"): { "startDate": date, "unit": unit, "amount": self.value(0), "timezone": zone } })
            }
            _ => bson!({ self.word(parts): { "date": date, "timezone": zone } }),
        }
    }

    fn order(&self) -> Document {
        Document::from_iter(self.several(1, || (self.path().0.to_owned(), self.pick(&[1, -1]).into())))
    }

    fn accumulator(&self) -> Document {
        let value = self.expression(self.below(3) / 2, "$");
        match self.below(10) {
            0 => doc! { self.word("$top $bottom"): { "sortBy": self.order(), "output": value } },
            1 => doc! { self.word("$topN $bottomN"): { "sortBy": self.order(), "output": value, "n": 2 } },
            2 => doc! { self.word("$minN $maxN $firstN $lastN"): { "input": value, "n": 2 } },
            _ => {
                doc! { self.word("$sum $sum $avg $min $max $first $last $push $addToSet $stdDevPop"): value }
            }
        }
    }

    pub(crate) fn group(&self) -> Bson {
        let value = || self.expression(self.below(3) / 2, "$");
        let id = self.pick(&[
            Bson::Null,
            value(),
            value(),
            bson!({ "a": value() }),
            bson!({ "a": value(), "b": value() }),
        ]);
        bson!({ "$group": { "_id": id, "a": self.accumulator(), "bb": self.accumulator(), "n": { "$count": {} } } })
    }

    fn predicate(&self, kind: usize) -> Document {
        let operand = || self.value(if kind < 3 { self.below(3) } else { kind });
        match self.below(9) {
            0 | 1 => {
                doc! { self.pick(&["$in", "$nin", "$all"]): self.several(self.pick(&[0, 0, 0, 30]), operand) }
            }
            2 => self.pick(&[
                doc! { "$exists": self.below(2) == 0 },
                doc! { "$size": 1 },
                doc! { "$regex": "^a" },
                doc! { "$type": self.word("int array object") },
                doc! { "$mod": [2, 1] },
                doc! { "$in": Vec::from_iter(1..11) },
            ]),
            3 => doc! { self.pick(&["$not", "$elemMatch"]): self.predicate(kind) },
            _ => doc! { self.pick(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"]): operand() },
        }
    }

    pub(crate) fn filter(&self, depth: usize) -> Document {
        let (path, kind) = self.path();
        match self.below(6) {
            0 | 1 if depth > 0 => {
                doc! { self.pick(&["$and", "$or", "$nor"]): self.several(1, || self.filter(depth - 1)) }
            }
            2 if depth > 0 => doc! { "items": { "$elemMatch": self.filter(depth - 1) } },
            3 if depth > 0 => doc! { "$expr": self.expression(2, "$") },
            _ => doc! { path: self.predicate(kind) },
        }
    }

    pub(crate) fn stages(&self) -> Vec<Bson> {
        let value = || self.expression(self.below(2), "$");
        let limit = bson!({ "$limit": 1 + self.below(8) as i32 });
        vec![match self.below(15) {
            0..3 => bson!({ "$match": self.filter(2) }),
            3 | 4 => {
                bson!({ self.pick(&["$project", "$set"]): { "a": self.expression(3, "$"), "new": value() } })
            }
            5 | 6 => {
                let path = self.pick(&["$items", "$in.tags", "$a"]);
                let mut options = doc! { "path": path, "preserveNullAndEmptyArrays": self.below(2) == 0 };
                options.extend(
                    (self.below(4) == 0)
                        .then(|| ("includeArrayIndex".to_owned(), Bson::from(self.word("bb at in.a")))),
                );
                return [vec![bson!({ "$unwind": options })], self.stages()].concat();
            }
            7 | 8 => self.group(),
            11 => {
                let flag = self.below(2) == 0;
                bson!({ "$project": Document::from_iter(self.several(1, || (self.path().0.to_owned(), flag.into()))) })
            }
            12 => {
                bson!({ self.word("$project $set"): { "bb": 1, self.word("in.a none.a items.a a.a"): value() } })
            }
            13 => {
                bson!({ "$replaceWith": self.pick(&["$in".into(), bson!({ "$first": "$items" }), bson!({ "a": value(), "items": self.list(0) })]) })
            }
            9 => {
                bson!({ "$bucket": { "groupBy": value(), "boundaries": [0, 1, 2.5], "default": "other", "output": { "a": self.accumulator() } } })
            }
            10 => return vec![bson!({ "$sort": self.order() }), limit],
            _ => return vec![bson!({ "$skip": self.below(3) as i32 }), limit],
        }]
    }
}
