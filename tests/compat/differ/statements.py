"""Random filters, projections, sorts, updates and indexes."""

from values import PAIRS, PLACES, STRINGS

TYPES = ("int", "long", "double", "decimal", "number", "string", "bool", "date", "null", "array", "object", "objectId")
# Filter operators on a field, with a function of the generator that makes their argument.
FIELD_OPERATORS = {
    "$eq": "any_value", "$ne": "any_value", "$gt": "any_value", "$gte": "any_value", "$lt": "any_value", "$lte": "any_value",
    "$in": "list_of_values", "$nin": "list_of_values", "$all": "list_of_values", "$exists": "boolean", "$type": "type_name",
    "$size": "small_number", "$mod": "divisor", "$regex": "pattern", "$not": "condition", "$elemMatch": "element",
    "$geoWithin": "area", "$geoIntersects": "geometry", "$near": "near", "$nearSphere": "near",
    "$bitsAllSet": "bits", "$bitsAllClear": "bits", "$bitsAnySet": "bits", "$bitsAnyClear": "bits",
}
LOGICAL = ("$and", "$or", "$nor")
UPDATE_OPERATORS = {
    "$set": "any_value", "$unset": "one", "$inc": "number", "$mul": "number", "$min": "any_value", "$max": "any_value",
    "$rename": "other_path", "$push": "pushed", "$addToSet": "added", "$pop": "end", "$pull": "pulled", "$pullAll": "list_of_values",
    "$bit": "bitwise", "$currentDate": "clock", "$setOnInsert": "any_value",
}
# Others that the generator writes: modifiers and logical operators.
MODIFIERS = {"$text", "$jsonSchema", "$each", "$position", "$slice", "$sort", "$options", "$expr", "$comment", "$", "$[]", "$[<identifier>]", *LOGICAL}
# Random, or left to tests/javascript/compare.py.
NOT_GENERATED = {"$where", "$sampleRate"}
INDEX_TYPES = {"single field", "compound", "multikey", "ascending", "descending", "hashed", "wildcard", "text", "2dsphere", "2d",
               "unique", "sparse", "partial", "hidden", "TTL"}
PLACE_OPERATORS = ("$geoWithin", "$geoIntersects", "$near", "$nearSphere")


class Statements:
    """A source of random statements over the documents of `values`."""

    def __init__(self, values, expressions):
        self.values, self.expressions, self.random = values, expressions, values.random

    def filter(self, depth=2):
        if depth and self.random.random() < 0.2:
            return {self.random.choice(LOGICAL): [self.filter(depth - 1) for _ in range(self.values.small(1, 3))]}
        if depth and self.random.random() < 0.08:
            return {"$expr": self.expressions.expression("bool", 1)}
        if depth and self.random.random() < 0.05:
            return self.random.choice((self.places, self.search, self.schema))()
        return {self.values.path(): self.term() for _ in range(self.values.small(0, 2) or 1)}

    def term(self):
        return self.any_value() if self.random.random() < 0.3 else self.condition()

    def condition(self):
        names = self.random.sample([name for name in FIELD_OPERATORS if name not in PLACE_OPERATORS], self.random.choice((1, 1, 1, 2)))
        found = {name: getattr(self, FIELD_OPERATORS[name])() for name in names}
        if "$regex" in found and self.random.random() < 0.3:
            found["$options"] = self.random.choice(("i", "m", "s", "x"))
        return found

    def places(self):
        """A condition on the field with places or the one with pairs."""
        name = self.random.choice(PLACE_OPERATORS)
        return {self.random.choice(("place", "place", "pair")): {name: getattr(self, FIELD_OPERATORS[name])()}}

    def is_near(self, filter):
        return "$near" in repr(filter)

    def geometry(self):
        return {"$geometry": self.random.choice(PLACES)}

    def area(self):
        return self.random.choice((
            {"$geometry": PLACES[-1]}, {"$box": [[-1, -1], [2, 2]]}, {"$center": [[0, 0], 2]}, {"$centerSphere": [[0, 0], 0.1]},
            {"$polygon": [[-1, -1], [5, 0], [0, 5]]},
        ))

    def near(self):
        if self.random.random() < 0.3:
            return self.random.choice(PAIRS)
        found = {"$geometry": self.random.choice(PLACES[:3])}
        return found | {name: limit for name, limit in (("$maxDistance", 1e6), ("$minDistance", 10)) if self.random.random() < 0.3}

    def search(self):
        words = self.random.choice(("red", "cat", "run -blue", '"green tea"', "the", "tea red", ""))
        return {"$text": {"$search": words} | ({"$caseSensitive": True} if self.random.random() < 0.2 else {})}

    def schema(self):
        """A `$jsonSchema` with one or two keywords."""
        keywords = {
            "bsonType": self.random.choice((*TYPES[:4], *TYPES[5:])), "minimum": self.values.small(), "maximum": 5, "minLength": 1,
            "maxLength": 2, "pattern": "^a", "enum": [1, "a", None], "minItems": 1, "maxItems": 2, "uniqueItems": True,
            "items": {"bsonType": "int"}, "required": ["a"], "minProperties": 1, "multipleOf": 2, "type": "number",
            "not": {"bsonType": "string"}, "anyOf": [{"minimum": 2}, {"bsonType": "string"}], "additionalProperties": False,
        }
        names = self.random.sample(list(keywords), self.values.small(1, 2))
        return {"$jsonSchema": {"properties": {self.random.choice("abcd"): {name: keywords[name] for name in names}}}}

    def any_value(self):
        return self.values.value()

    def list_of_values(self):
        return self.values.array()

    def boolean(self):
        return self.random.choice((True, False, 1, 0))

    def type_name(self):
        return self.random.choice((*TYPES, 2, 16, ["int", "string"]))

    def small_number(self):
        return self.values.small()

    def number(self):
        return self.values.number() if self.random.random() < 0.9 else self.values.scalar()

    def divisor(self):
        return [self.random.choice((2, 3, 4.5, -2)), self.values.small(-1, 2)]

    def pattern(self):
        return self.random.choice(("a", "^a", "b$", "^(a|b)", ".", "[0-9]+"))

    def element(self):
        return self.condition() if self.random.random() < 0.5 else self.filter(0)

    def bits(self):
        return self.random.choice((1, 6, [0, 2], [63], 35))

    def projection(self):
        if self.random.random() < 0.3:
            return {self.values.path(): 0 for _ in range(2)}
        found = {self.values.path(): 1 for _ in range(self.values.small(1, 2))}
        if self.random.random() < 0.3:
            found["x"] = self.expressions.expression()
        if self.random.random() < 0.2:
            found[self.random.choice("abcd")] = self.random.choice(({"$slice": self.values.small(-2, 2)}, {"$elemMatch": self.filter(0)}))
        return found

    def sort(self):
        """A total order: it ends with `_id`."""
        return {self.values.path(): self.random.choice((1, -1)) for _ in range(self.values.small(1, 2))} | {"_id": 1}

    def update(self):
        """An update with operators, a replacement, or a pipeline."""
        draw = self.random.random()
        if draw < 0.08:
            return self.values.document()
        if draw < 0.2:
            return [{"$set": {self.values.path(): self.expressions.expression()}}]
        names = self.random.sample(list(UPDATE_OPERATORS), self.random.choice((1, 1, 2)))
        return {name: {self.updated_path(): getattr(self, UPDATE_OPERATORS[name])()} for name in names}

    def updated_path(self):
        path = self.values.path()
        return f"{path}.{self.random.choice(('$', '$[]', '$[e]'))}" if self.random.random() < 0.06 else path

    def array_filters(self, update):
        return [{"e": self.condition()}] if "$[e]" in repr(update) else []

    def one(self):
        return 1

    def clock(self):
        return self.random.choice((True, {"$type": "date"}, {"$type": "timestamp"}))

    def other_path(self):
        return self.values.path()

    def pushed(self):
        if self.random.random() < 0.5:
            return self.any_value()
        found = {"$each": self.values.array()}
        for name, value in (("$position", self.values.small(-2, 2)), ("$slice", self.values.small(-3, 3)),
                            ("$sort", self.random.choice((1, -1, {"a": 1})))):
            if self.random.random() < 0.3:
                found[name] = value
        return found

    def added(self):
        return {"$each": self.values.array()} if self.random.random() < 0.4 else self.any_value()

    def end(self):
        return self.random.choice((1, -1))

    def pulled(self):
        return self.term()

    def bitwise(self):
        return {self.random.choice(("and", "or", "xor")): self.random.choice((1, 5, -1))}

    def indexes(self, count):
        """Index definitions with different names. Most can be built on most documents."""
        found = {}
        for _ in range(count):
            index = self.random.choices((self.plain, self.hashed, self.wildcard, self.special), (70, 10, 10, 10))[0]()
            found["-".join(f"{name}_{kind}" for name, kind in index["key"].items())] = index
        return [index | {"name": name} for name, index in found.items()]

    def plain(self):
        """One or more fields, ascending or descending."""
        fields = self.random.sample("abcd", self.random.choice((1, 1, 2)))
        key = {field + self.random.choice(("", "", ".a")): self.random.choice((1, -1)) for field in fields}
        options = ({}, {}, {}, {"sparse": True}, {"hidden": True}, {"unique": True}, {"expireAfterSeconds": 10**9},
                   {"partialFilterExpression": {self.random.choice("abcd"): {"$gt": self.random.choice((0, STRINGS[1]))}}},
                   {"partialFilterExpression": {self.random.choice("abcd"): {"$exists": True}}})
        return {"key": key} | self.random.choice(options)

    def hashed(self):
        return {"key": {self.random.choice("abcd"): "hashed"}}

    def wildcard(self):
        return self.random.choice(({"key": {"$**": 1}}, {"key": {"a.$**": 1}}, {"key": {"$**": 1}, "wildcardProjection": {"a": 1, "b.c": 1}}))

    def special(self):
        """An index on places or text."""
        return {"key": self.random.choice(({"place": "2dsphere"}, {"pair": "2d"}, {"pair": "2dsphere", "a": 1}, {"text": "text"}, {"$**": "text"}))}
