"""What must hold after an undo. The properties know only the states between the statements and the undo's reply, and never plan an undo.

A property counts in the coverage only where its premise holds.
"""

from dataclasses import dataclass, field

from tests.history.model.state import (
    changed,
    difference,
    fields,
    placed_values,
    total,
    values,
)


class Violation(AssertionError):
    def __init__(self, name, detail):
        super().__init__(f"{name}: {detail}")
        self.name = name


def demand(holds, name, detail):
    if not holds:
        raise Violation(name, detail)


def demand_state(found, expected, name):
    demand(found == expected, name, f"expected {difference(found, expected)}")


@dataclass
class Step:
    """A statement of a script. The undo is asked to take back those that are mistakes."""

    user: str
    is_mistake: bool
    is_transaction: bool
    is_gap: bool
    before: dict
    after: dict
    period: dict
    # The collections that its `$out` has replaced.
    replaced: tuple = ()
    # The documents that it has written without changing them, or has deleted without finding them.
    rewritten: set = field(default_factory=set)
    # Whether it may have dropped, replaced or renamed a collection.
    moves_collection: bool = False

    @property
    def destroyed(self):
        """The values of which it has destroyed a copy."""
        return (values(self.before) - values(self.after)).keys()

    @property
    def removes(self):
        """Whether a document, a field or a value is gone after it, or a collection may be."""
        versions = [(fields(raw), fields(self.after.get(place))) for place, raw in self.before.items()]
        is_emptied = any(path not in new or value and not new[path] for old, new in versions for path, value in old.items())
        # `convertToCapped` replaces its collection.
        is_converted = self.moves_collection and any(key is None for _, key in self.after.keys() - self.before.keys())
        return bool(is_emptied or is_converted or self.destroyed or self.replaced or self.is_gap or self.before == self.after)

    @property
    def overwritten_documents(self):
        """The documents in which it has changed a field that they had."""
        return {place for place, raw in self.before.items() if any(fields(self.after.get(place)).get(path) != old for path, old in fields(raw).items())}


@dataclass
class Undo:
    """An undo that has ended. `added_values` and `added_amount` are from acknowledged writes between its preview and its end."""

    steps: list
    options: dict
    reply: dict
    after: dict
    added_values: list = field(default_factory=list)
    added_amount: int = 0

    @property
    def mistakes(self):
        return [step for step in self.steps if step.is_mistake]

    @property
    def earlier(self):
        return self.mistakes[0].before

    @property
    def before(self):
        return self.steps[-1].after

    def conflicts(self, place):
        return [each for each in self.reply["conflicts"] if (each["collection"].partition(".")[2], each.get("id")) == place]

    def has_other_half(self):
        """Whether a statement that stays has destroyed a value of which the mistakes have a copy."""
        copied = {value for step in self.mistakes for value in values(step.after) - values(step.before)}
        return bool(copied & self.destroyed())

    def destroyed(self):
        """The values of which a statement that stays has destroyed a copy."""
        return {value for step in self.steps if not step.is_mistake for value in step.destroyed}

    def given_up(self):
        """The values whose last copies `removeAnyway` asks to remove."""
        return self.destroyed() if self.options.get("removeAnyway") else set()

    def overwritten(self):
        """The values that the reply lists as overwritten. Where collections change their names, any name may stand for them."""

        def covers(conflict, place, path):
            is_there = self.reply["collections"] or conflict["collection"].endswith(f".{place[0]}")
            return is_there and conflict.get("id", place[1]) == place[1] and overlap(conflict.get("field", path), path)

        listed = [each for each in self.reply["conflicts"] if each["overwritten"]]
        # The reply names the place of the write, from which a later mistake may have moved the value.
        written = [each for step in self.steps if not step.is_mistake for each in set(placed_values(step.after)) - set(placed_values(step.before))]
        return {value for value, place, path in [*placed_values(self.before), *written] if any(covers(each, place, path) for each in listed)}


def overlap(one, other):
    return f"{one}.".startswith(f"{other}.") or f"{other}.".startswith(f"{one}.")


def sum_is_kept(undo):
    """If nothing that it takes back has changed the sum, the undo does not either. `merge` joins two copies on purpose."""
    # What `force` overwrites is taken back like a mistake.
    taken_back = undo.steps if any(each["overwritten"] for each in undo.reply["conflicts"]) else undo.mistakes
    if undo.options.get("merge") or any(total(step.before) != total(step.after) for step in taken_back):
        return False
    # If a statement that stays has taken the result of `$out` or of a conversion away, the original comes back in addition.
    is_restored = any(each["action"] == "restore" for each in undo.reply["collections"])
    is_rebuilt = any(step.replaced or any(key is None for _, key in step.after.keys() - step.before.keys()) for step in undo.mistakes)
    if is_restored and is_rebuilt and any(step.moves_collection for step in undo.steps if not step.is_mistake):
        return False
    # So it does if that result is listed as withheld.
    if is_restored and is_rebuilt and any(each["reason"] == "withheld" and "id" not in each for each in undo.reply["conflicts"]):
        return False
    # `removeAnyway` asks to remove the copy of a collection although the original cannot have its name back.
    is_taken = any(each["reason"] == "nameTaken" for each in undo.reply["conflicts"])
    if undo.options.get("removeAnyway") and is_rebuilt and is_taken and any(each["action"] == "remove" for each in undo.reply["collections"]):
        return False
    expected = total(undo.before) + undo.added_amount
    demand(total(undo.after) == expected, "sum", f"it is off by {total(undo.after) - expected}")
    return True


def old_values_stay(undo):
    """A value that existed both before the script and before the undo exists afterwards. `removeAnyway` asks to give that up."""
    if undo.options.get("removeAnyway"):
        return False
    expected = (values(undo.steps[0].before).keys() & values(undo.before).keys()) - undo.given_up() - undo.overwritten()
    lost = expected - values(undo.after).keys()
    demand(not lost, "old values", f"{sorted(lost)} are gone")
    return bool(expected)


def foreign_values_stay(undo):
    """What another user has written stays, unless `force` lists it. What came after the preview stays in any case."""
    written = {value for step in undo.steps if not step.is_mistake for value in values(step.after).keys() - values(step.before).keys()}
    if undo.options.get("removeAnyway"):
        # A mistake may have moved the value from a place that cannot come back, and the option asks to remove that last copy.
        written -= {value for step in undo.mistakes for value, _, _ in set(placed_values(step.after)) - set(placed_values(step.before))}
    if undo.options.get("removeAnyway") and any(each["reason"] == "nameTaken" for each in undo.reply["conflicts"]):
        # `$out` in place moves a value without changing its place. The collection with the write itself is listed as not coming back.
        written -= {value for step in undo.mistakes for value, (name, _), _ in placed_values(step.after) if name in step.replaced}
    expected = (written & values(undo.before).keys()) - undo.given_up() - undo.overwritten() | set(undo.added_values)
    lost = expected - values(undo.after).keys()
    demand(not lost, "foreign values", f"{sorted(lost)} are gone")
    demand(undo.options.get("force") or not undo.reply["overwritten"], "foreign values", "overwritten without force")
    return bool(expected)


def outcome_is_true(undo):
    reply, outcome = undo.reply, undo.reply["outcome"]
    reasons = [each["reason"] for each in reply["conflicts"] if not each["overwritten"]]
    demand((reply["conflictCount"], reply["withheld"]) == (len(reply["conflicts"]), reasons.count("withheld")), "outcome", "wrong counts")
    if outcome == "all":
        missing = values(undo.earlier).keys() - undo.destroyed() - undo.overwritten() - values(undo.after).keys()
        demand(not missing, "outcome", f"all, but {sorted(missing)} are not back")
        demand(not reasons and not reply["leftOut"], "outcome", "all, but something is left")
    elif any(step.before != step.after for step in undo.mistakes):
        demand(reasons or reply["leftOut"], "outcome", f"{outcome}, but nothing is listed")
    if not undo.added_values and not undo.added_amount:
        demand(outcome != "nothing" or undo.after == undo.before, "outcome", "nothing, but the data has changed")
        # Another user may have given a collection its former name.
        returned = {each for step in undo.steps if not step.is_mistake for each in set(placed_values(step.after)) - set(placed_values(step.before))}
        displaced = {each for step in undo.mistakes for each in set(placed_values(step.before)) - set(placed_values(step.after))}
        is_any_back = undo.after != undo.before or reply["collections"] or returned & (displaced | set(placed_values(undo.earlier)))
        demand(outcome != "part" or is_any_back, "outcome", "part, but nothing is back")
    return True


def fields_are_back_or_listed(undo):
    """A field loses its last writes if they are mistakes, and keeps them otherwise. Only for scripts that leave collections as they are."""
    for place in {place for step in undo.steps for place in step.before.keys() | step.after.keys()} | undo.after.keys():
        conflicts, now = undo.conflicts(place), fields(undo.after.get(place))
        versions = [(step, fields(step.before.get(place)), fields(step.after.get(place))) for step in undo.steps]
        for path in {path for _, old, new in versions for path in old.keys() | new.keys()} | now.keys():
            writes = [(step, old) for step, old, new in versions if old.get(path) != new.get(path) or bool(old) != bool(new)]
            expected = fields(undo.before.get(place)).get(path)
            is_foreign = not writes or not writes[-1][0].is_mistake
            while writes and writes[-1][0].is_mistake:
                expected = writes.pop()[1].get(path)
            if not conflicts or is_foreign and not any(each["overwritten"] for each in conflicts):
                demand(now.get(path) == expected, "fields", f"{path} of {place} should be {expected}")
    return True


def repeated_deletes_stay(undo):
    """A document that another statement has deleted in vain does not come back, unless `force` lists that statement."""
    places = {place for step in undo.steps if not step.is_mistake for place in step.rewritten if place not in step.before} - undo.before.keys()
    for place in places:
        demand(place not in undo.after or any(each["overwritten"] for each in undo.conflicts(place)), "repeated deletes", f"{place} is back")
    return bool(places)


def independent_documents_are_back(undo):
    """Only for collections without constraints. A document that no transaction and no other user has written can at most be withheld."""
    entangled = {place for step in undo.steps if step.is_transaction or not step.is_mistake for place in [*changed(step.before, step.after), *step.rewritten]}
    independent = set(changed(undo.earlier, undo.before)) - entangled
    has_cause = any(step.removes or step.overwritten_documents for step in undo.steps if not step.is_mistake)
    has_cause |= any(each["reason"] != "withheld" for each in undo.reply["conflicts"])
    for place in independent:
        reasons = {each["reason"] for each in undo.conflicts(place)}
        is_back = not reasons and undo.after.get(place) == undo.earlier.get(place)
        demand(is_back or "withheld" in reasons and has_cause and place in undo.before, "independent documents", f"{place} is not back")
    return bool(independent)


def prediction(reply):
    """The parts of a reply that a preview must get right."""
    conflicts = sorted(str([each.get(name) for name in ("collection", "id", "field", "reason", "overwritten")]) for each in reply["conflicts"])
    names = ["outcome", "reverted", "reinserted", "removed", "merged", "collections", "leftOut"]
    return {name: reply[name] for name in names if reply.get(name)} | {"conflicts": conflicts}
