"""Random expressions. `OPERATORS` says which arguments each operator takes.

Arguments have the right type most of the time, and any type otherwise, so that errors are compared too. Always holds: what an
operator returns has the type under which it is listed, if its arguments are right.
"""

# Types of arguments: number, int, string, bool, date, array, document, any; `key`: a constant field name; `small`: a small
# constant; a type with `*`: one or more of it. A dictionary has named arguments; those with `?` are optional.
NUMBER, STRING, BOOL, DATE, ARRAY, DOCUMENT, ANY = "number", "string", "bool", "date", "array", "document", "any"
UNITS = ("year", "quarter", "month", "week", "day", "hour", "minute", "second", "millisecond")
ZONES = ("UTC", "Europe/Berlin", "America/New_York", "+05:30", "-08")
FORMATS = ("%Y-%m-%d", "%H:%M:%S.%L", "%G-W%V-%u", "%j %%", "%Y-%m-%dT%H:%M:%S.%LZ", "%z %Z")
DATE_TEXTS = ("2020-02-29", "2020-02-29T12:30:00Z", "2020-02-29 12:30:00.123", "2020-02-29T12:30:00+02:00", "Feb 29 2020", "12/31/2021", "2020-13-01")
TYPES = ("int", "long", "double", "decimal", "string", "bool", "date", "objectId")
DATE_PART = {"date": DATE, "?timezone": "zone"}
TRIM = {"input": STRING, "?chars": STRING}
SEARCH = {"input": STRING, "regex": "pattern", "?options": "flags"}
WEEK = {"?startOfWeek": "weekday"}
REPLACE = {"input": STRING, "find": STRING, "replacement": STRING}
N_OF = {"n": "count", "input": ARRAY}
SHIFT = {"startDate": DATE, "unit": "unit", "amount": "small", "?timezone": "zone"}

OPERATORS = {
    NUMBER: {
        "$abs": [NUMBER], "$add": "number*", "$subtract": [NUMBER, NUMBER], "$multiply": "number*", "$divide": [NUMBER, NUMBER],
        "$mod": [NUMBER, NUMBER], "$ceil": [NUMBER], "$floor": [NUMBER], "$round": [NUMBER, "small"], "$trunc": [NUMBER, "small"],
        "$exp": ["little"], "$ln": [NUMBER], "$log": [NUMBER, NUMBER], "$log10": [NUMBER], "$pow": ["little", "little"],
        "$sqrt": [NUMBER], "$sin": ["little"], "$cos": ["little"], "$tan": ["little"], "$asin": ["little"], "$acos": ["little"],
        "$atan": [NUMBER], "$atan2": [NUMBER, NUMBER], "$sinh": ["little"], "$cosh": ["little"], "$tanh": ["little"],
        "$asinh": ["little"], "$acosh": ["little"], "$atanh": ["little"], "$degreesToRadians": [NUMBER], "$radiansToDegrees": [NUMBER],
        "$bitAnd": "int*", "$bitOr": "int*", "$bitXor": "int*", "$bitNot": ["int"], "$size": [ARRAY], "$cmp": [ANY, ANY],
        "$strLenBytes": [STRING], "$strLenCP": [STRING], "$strcasecmp": [STRING, STRING], "$binarySize": [STRING],
        "$bsonSize": [DOCUMENT], "$indexOfArray": [ARRAY, ANY], "$indexOfBytes": [STRING, STRING], "$indexOfCP": [STRING, STRING],
        "$sum": "number*", "$avg": "number*", "$stdDevPop": "number*", "$stdDevSamp": "number*",
        "$median": {"input": ARRAY, "method": "approximate"}, "$year": DATE_PART, "$month": DATE_PART, "$dayOfMonth": DATE_PART,
        "$dayOfWeek": DATE_PART, "$dayOfYear": DATE_PART, "$hour": DATE_PART, "$minute": DATE_PART, "$second": DATE_PART,
        "$millisecond": DATE_PART, "$week": DATE_PART, "$isoWeek": DATE_PART, "$isoWeekYear": DATE_PART, "$isoDayOfWeek": DATE_PART,
        "$dateDiff": {"startDate": DATE, "endDate": DATE, "unit": "unit", "?timezone": "zone"} | WEEK, "$toInt": [ANY], "$toLong": [ANY],
        "$toDouble": [ANY], "$toDecimal": [ANY], "$tsSecond": ["timestamp"], "$tsIncrement": ["timestamp"],
        "$toHashedIndexKey": [ANY],
    },
    STRING: {
        "$concat": "string*", "$substr": [STRING, "small", "small"], "$substrBytes": [STRING, "small", "small"],
        "$substrCP": [STRING, "small", "small"], "$toLower": [STRING], "$toUpper": [STRING], "$toString": [ANY], "$trim": TRIM,
        "$ltrim": TRIM, "$rtrim": TRIM, "$replaceOne": REPLACE, "$replaceAll": REPLACE, "$type": [ANY],
        "$dateToString": {"date": DATE, "?format": "format", "?timezone": "zone", "?onNull": ANY},
    },
    BOOL: {
        "$eq": [ANY, ANY], "$ne": [ANY, ANY], "$gt": [ANY, ANY], "$gte": [ANY, ANY], "$lt": [ANY, ANY], "$lte": [ANY, ANY],
        "$and": "any*", "$or": "any*", "$not": [ANY], "$in": [ANY, ARRAY], "$isArray": [ANY], "$isNumber": [ANY], "$toBool": [ANY],
        "$allElementsTrue": [ARRAY], "$anyElementTrue": [ARRAY], "$setEquals": [ARRAY, ARRAY], "$setIsSubset": [ARRAY, ARRAY],
        "$regexMatch": SEARCH,
    },
    DATE: {
        "$toDate": [ANY], "$dateAdd": SHIFT, "$dateSubtract": SHIFT,
        "$dateTrunc": {"date": DATE, "unit": "unit", "?binSize": "count", "?timezone": "zone"} | WEEK,
        "$dateFromString": {"dateString": "dateText", "?format": "format", "?timezone": "zone", "?onError": ANY, "?onNull": ANY},
        "$dateFromParts": "dateParts",
    },
    ARRAY: {
        "$concatArrays": "array*", "$filter": {"input": ARRAY, "cond": "inner", "?limit": "count"}, "$map": {"input": ARRAY, "in": "inner"},
        "$range": ["small", "count", "count"], "$reverseArray": [ARRAY], "$slice": [ARRAY, "small"], "$split": [STRING, STRING],
        "$setDifference": [ARRAY, ARRAY], "$setIntersection": "array*", "$setUnion": "array*", "$objectToArray": [DOCUMENT],
        "$sortArray": {"input": ARRAY, "sortBy": "order"}, "$zip": {"inputs": "arrays", "?useLongestLength": "boolean", "?defaults": "constants"}, "$regexFindAll": SEARCH, "$firstN": N_OF,
        "$lastN": N_OF, "$maxN": N_OF, "$minN": N_OF,
        "$percentile": {"input": ARRAY, "p": "fractions", "method": "approximate"},
    },
    DOCUMENT: {
        "$mergeObjects": "document*", "$setField": {"field": "key", "input": DOCUMENT, "value": ANY},
        "$unsetField": {"field": "key", "input": DOCUMENT}, "$arrayToObject": ["pairs"], "$regexFind": SEARCH,
        "$dateToParts": DATE_PART | {"?iso8601": "boolean"},
    },
    ANY: {
        "$arrayElemAt": [ARRAY, "small"], "$first": [ARRAY], "$last": [ARRAY], "$cond": [BOOL, ANY, ANY], "$ifNull": "any*",
        "$max": "any*", "$min": "any*", "$getField": {"field": "key", "input": DOCUMENT}, "$literal": "constant",
        "$const": "constant", "$let": {"vars": "variables", "in": "variable"}, "$switch": {"branches": "branches", "default": ANY},
        "$reduce": {"input": ARRAY, "initialValue": ANY, "in": "reducer"}, "$convert": {"input": ANY, "to": "type", "?onError": ANY, "?onNull": ANY},
        "$toObjectId": [ANY], "$toUUID": [STRING], "$meta": "metadata",
    },
}
# Random, newer than the reference, or left to tests/javascript/compare.py.
NOT_GENERATED = {"$function", "$rand", "$sigmoid"}
WRONG_TYPE = 0.06


class Expressions:
    """A source of random expressions over the documents of `values`."""

    def __init__(self, values):
        self.values, self.random = values, values.random
        self.by_type = {type: list(operators.items()) for type, operators in OPERATORS.items()}
        self.all = [item for operators in self.by_type.values() for item in operators]
        # The names that an enclosing stage defines.
        self.variables = ()

    def expression(self, type=ANY, depth=2):
        """An expression that usually returns this type."""
        if self.random.random() < WRONG_TYPE:
            type = ANY
        draw = self.random.random()
        if self.variables and draw < 0.15:
            return "$$" + self.random.choice(self.variables)
        if draw < 0.3:
            return "$" + self.values.path()
        if depth == 0 or draw < 0.5:
            return self.constant(type)
        name, arguments = self.random.choice(self.all if type == ANY else self.by_type[type])
        return {name: self.arguments(arguments, depth - 1)}

    def constant(self, type):
        """A constant of this type. Strings must not be mistaken for paths."""
        makers = self.values.makers
        if type == NUMBER:
            return self.values.number()
        if type in (STRING, BOOL, DATE):
            return makers[type]()
        if type == ARRAY:
            return {"$literal": self.values.array()}
        return {"$literal": self.values.document() if type == DOCUMENT else self.values.value()}

    def arguments(self, shape, depth):
        if isinstance(shape, dict):
            found = {}
            for name, type in shape.items():
                if not name.startswith("?") or self.random.random() < 0.4:
                    found[name.removeprefix("?")] = self.argument(type, depth)
            return found
        if isinstance(shape, list):
            arguments = [self.argument(type, depth) for type in shape]
            return arguments[0] if len(arguments) == 1 and not isinstance(arguments[0], list) else arguments
        if shape.endswith("*"):
            return [self.argument(shape[:-1], depth) for _ in range(self.values.small(1, 3))]
        return self.argument(shape, depth)

    def date_parts(self):
        """The parts of a date of the calendar or of the ISO calendar. Parts may be out of range."""
        names = self.random.choice((("year", "month", "day", "hour", "minute"), ("isoWeekYear", "isoWeek", "isoDayOfWeek", "second")))
        found = {names[0]: self.random.choice((1969, 2020, 2024, 9999))}
        found |= {name: self.values.small(-3, 40) for name in names[1:] if self.random.random() < 0.5}
        return found | ({"timezone": self.random.choice(ZONES)} if self.random.random() < 0.3 else {})

    def argument(self, type, depth):
        if type in OPERATORS:
            return self.expression(type, depth)
        choose, values = self.random.choice, self.values
        return {
            "int": lambda: choose((self.expression(NUMBER, 0), 5, 3, -1)),
            "little": lambda: choose((0, 1, 0.5, -0.5, 2, self.expression(NUMBER, 0))),
            "small": lambda: values.small(-3, 3),
            "count": lambda: values.small(1, 4),
            "timestamp": lambda: values.makers["timestamp"](),
            "key": lambda: choose(("a", "b", "a.b", "new")),
            "constant": lambda: values.value(),
            "zone": lambda: choose(ZONES),
            "weekday": lambda: choose(("monday", "sun", "Friday")),
            "boolean": lambda: choose((True, False)),
            "constants": lambda: [1, values.scalar()],
            "metadata": lambda: choose(("textScore", "geoNearDistance", "searchScore")),
            "dateText": lambda: choose((*DATE_TEXTS, self.expression(STRING, 0))),
            "dateParts": lambda: self.date_parts(),
            "unit": lambda: choose(UNITS),
            "format": lambda: choose(FORMATS),
            "type": lambda: choose(TYPES),
            "pattern": lambda: choose(("a", "^[a-c]+", "(b)(x)?", ".", "")),
            "flags": lambda: choose(("i", "s", "x", "m")),
            "approximate": lambda: "approximate",
            "fractions": lambda: [0.5, choose((0.0, 0.9, 1.0))],
            "order": lambda: choose((1, -1, {"a": 1}, {"a": -1, "b": 1})),
            "arrays": lambda: [self.expression(ARRAY, depth) for _ in range(2)],
            "pairs": lambda: {"$literal": [["a", values.scalar()], ["b", values.scalar()]]},
            "inner": lambda: choose(("$$this", {"$gt": ["$$this", values.scalar()]}, {"$type": "$$this"}, ["$$this", "$$ROOT.a"])),
            "reducer": lambda: choose(({"$concatArrays": [["$$this"], ["$$value"]]}, "$$this", {"$max": ["$$value", "$$this"]})),
            "variables": lambda: {"x": self.expression(ANY, depth)},
            "variable": lambda: choose(("$$x", {"$type": "$$x"}, {"$eq": ["$$x", "$a"]})),
            "branches": lambda: [{"case": self.expression(BOOL, depth), "then": self.expression(ANY, depth)}],
        }[type]()

