"""One round: a script of mistakes and of other users' statements, an undo of the mistakes, the same undo again, and the undo of the undo.

A `Plan` decides all of a round except the timing of concurrent work. Each action has a seed of its own, so a plan can lose actions.
"""

import contextlib
import itertools
import random
import threading
import time
from collections import Counter
from dataclasses import dataclass, replace

from pymongo.errors import ConnectionFailure, OperationFailure, PyMongoError

from tests.harness import until
from tests.history.model import properties
from tests.history.model.properties import (
    Step,
    Undo,
    Violation,
    demand,
    demand_state,
    prediction,
)
from tests.history.model.stage import USERS, read
from tests.history.model.state import (
    changed,
    difference,
    fields,
    new_numbers,
    placed_values,
    values,
)
from tests.history.model.statements import (
    THEMES,
    Generator,
    SecondHalf,
    Transaction,
    Unkept,
    Unlogged,
)
from tests.history.support import history, shard, undo

# Rounds take their themes in turn, so that a short run has all of them.
TURNS = ["writes", "transfers", "collections", "moves", "keys", "gaps", "writes", "transfers", "moves", "renames", "keys", "validators", "recreations", "rebuilds"]
# The errors of a random statement that does not fit the data: a wrong type, a missing or taken name, a duplicate key, `$out` to shards.
MISFITS = {2, 14, 20, 26, 28, 40, 48, 65, 121, 11000, 28769}
FAILOVERS = {91, 189, 262, 10107, 11600, 11602}


@dataclass(frozen=True)
class Plan:
    seed: str
    theme: str
    shards: int
    is_unique: bool
    # Each has a label, a user, and a method of `Generator`. The first user makes the mistakes.
    actions: tuple
    # How the undo names the mistakes: by "period", "user" or "ids", or in "steps". With "half", only some of the first user's statements
    # are mistakes.
    choice: str
    options: dict
    # "late writes" between the preview and the undo, "concurrent writes", a "kill", a "reshard", or `None`.
    disturbance: str | None

    @property
    def changes_collections(self):
        return self.theme in ("collections", "renames", "recreations", "rebuilds", "gaps")


def make_plan(seed, number, shards, has_faults):
    rng, theme = random.Random(f"{seed} {number}"), TURNS[number % len(TURNS)]
    choice = rng.choice(["period", "user", "half"] + ([] if theme == "gaps" else ["period", "user", "ids", "steps"]))
    mistakes = [(USERS[0], rng.choice(THEMES[theme][0])) for _ in range(rng.randint(1, 4))]
    others = [(rng.choice(USERS[1:3] * 3 + USERS[3:]), rng.choice(THEMES[theme][1])) for _ in range(0 if choice == "steps" else rng.choice([0, 1, 1, 2, 3, 4]))]
    later = mistakes[1:] + others
    if choice != "period":
        rng.shuffle(later)
    if theme == "rebuilds" and others:
        # Other users write between two rebuilds, and not afterwards.
        choice, later = rng.choice(["user", "ids"]), [*others, *mistakes[1:2], (USERS[0], rng.choice(THEMES[theme][0]))]
    shares = {"force": 0.2, "removeAnyway": 0.1, "merge": {"recreations": 0.6, "collections": 0.15, "rebuilds": 0.15}.get(theme, 0)}
    shares["bypassDocumentValidation"] = 0 if theme != "validators" else 1 if choice == "steps" else 0.4
    options = {name: True for name, share in shares.items() if rng.random() < share} | rng.choice([{}, {"atomic": True}, {"atomic": False}])
    if options.get("merge"):
        options.pop("atomic", None)
    disturbance = rng.choice([None] * 7 + ["late writes", "concurrent writes", "concurrent writes"])
    actions = tuple((label, *action) for label, action in zip("ABCDEFGH", mistakes[:1] + later))
    plan = Plan(f"{seed} {number}", theme, rng.choice(shards), theme == "keys" or rng.random() < 0.15, actions, choice, options, disturbance)
    if has_faults and number % 3 != 2:
        fault = "kill" if number % 3 == 0 else None if plan.changes_collections else "reshard"
        return replace(plan, disturbance=fault, choice="ids" if choice == "steps" else choice)
    return plan


class Round:
    """`lines` is the script so far, and `covered` counts what the round has checked."""

    def __init__(self, stage, plan):
        self.stage, self.plan, self.rng = stage, plan, random.Random(plan.seed)
        self.names = ["a", "b", "c"] if plan.changes_collections else ["a", "b"]
        self.lines, self.covered, self.steps, self.state, self.aims = [], Counter(), [], {}, {}

    def run(self):
        plan, stage = self.plan, self.stage
        database = stage.own_database if plan.changes_collections or plan.disturbance == "reshard" else stage.shared_database
        with stage.new_authors(), database(plan.shards, plan.is_unique) as self.db, contextlib.ExitStack() as self.cleanup:
            self.fill()
            self.run_script()
            if not any(step.is_mistake for step in self.steps):
                return
            if plan.theme == "validators":
                self.lines.append("db.command('collMod', 'a', validator={'v': 1})")
                self.db.command("collMod", "a", validator={"v": 1})
                self.cleanup.callback(self.db.command, "collMod", "a", validator={})
            if plan.choice == "steps" and not self.has_gap():
                self.undo_in_steps()
            else:
                self.undo_at_once()

    def observe(self):
        before, self.state = self.state, read(self.db, None if self.plan.changes_collections else self.names)
        self.lines += [f"#     {line}" for line in difference(before, self.state)]
        return self.state

    def generator(self, label):
        # The values of earlier rounds were deleted from the same database, so they must not return.
        return Generator(random.Random(f"{self.plan.seed} {label}"), f"{self.stage.count}{label}", self.names, self.state, self.aims)

    def has_gap(self):
        return any(step.is_gap for step in self.steps)

    def fill(self):
        self.lines.append(f"# shards: {self.plan.shards}; unique index on u: {self.plan.is_unique}")
        if self.plan.disturbance == "reshard" and self.plan.shards == 1:
            shard(self.db.a, 1)
        generator = self.generator("old")
        for name, keys in [("a", [0, 1, 2]), ("b", [3, 4])]:
            self.db[name].insert_many([generator.document(key, unique) for unique, key in enumerate(keys)])
        if any(action is Generator.drop_database for _, _, action in self.plan.actions):
            self.db.create_collection("view", viewOn="a", pipeline=[])
        self.observe()

    def run_script(self):
        self.since = self.now = self.stage.boundary()
        for number, (label, user, action) in enumerate(self.plan.actions):
            for statement in action(self.generator(label)):
                is_handed_over = isinstance(statement, SecondHalf) and user == USERS[0] and self.plan.choice in ("user", "ids", "half")
                if not self.run_statement(USERS[1] if is_handed_over and self.rng.random() < 0.6 else user, statement):
                    break
            if number == 0 and self.plan.disturbance == "reshard":
                key = self.rng.choice([{"_id": 1}, {"k": "hashed"}])
                self.lines.append(f"# from here on, a is resharded by {key}")
                work = self.stage.pool.submit(self.stage.client.admin.command, "reshardCollection", self.db.a.full_name, key=key, numInitialChunks=4)
                self.cleanup.callback(work.result)
                self.covered["reshard"] += 1

    def run_statement(self, user, statement):
        """Returns whether its action goes on."""
        calls = statement.calls if isinstance(statement, Transaction) else [getattr(statement, "call", statement)]
        if any((name, None) in self.state for call in calls for name in call.written()):
            # An undo refuses writes to capped collections, which another test checks.
            return False
        before, since, has_succeeded = self.state, self.now, True
        names = set(self.db.list_collection_names()) if user == USERS[-1] else None
        is_gap, is_transaction = isinstance(statement, Unkept | Unlogged), isinstance(statement, Transaction)
        is_mistake = user == USERS[0] and (self.plan.choice != "half" or not is_gap and self.rng.random() < 0.5)
        self.lines.append(f"{statement}  # {'MISTAKE' if is_mistake else user}")
        try:
            statement.run(self.stage.clients[user][self.db.name])
        except OperationFailure as error:
            if error.code not in MISFITS:
                raise
            self.lines[-1] += f", fails with {error.code}"
            has_succeeded = False
        after, self.now = self.observe(), self.stage.boundary()
        rewritten = {place for call in calls for place in call.addressed(before) if has_succeeded and before.get(place) == after.get(place)}
        if is_transaction:
            # A transaction records no delete that finds nothing.
            rewritten &= before.keys()
        if user == USERS[-1]:
            self.cancel(before, scope=self.db.name, since=since)
            self.now = self.stage.boundary()
            if rewritten or set(self.db.list_collection_names()) - names:
                # An undo leaves a collection that was only created, and a write that has changed nothing. Both are the work of another user.
                self.steps.append(Step(user, False, False, False, before, before, {"since": since, "until": self.now}, rewritten=rewritten))
            self.covered["cancelled statement"] += after != before
            return False
        if rewritten and after == before and self.plan.choice in ("ids", "half"):
            # The history does not list it, so it has no id to choose.
            is_mistake = False
        if after != before or rewritten or self.plan.changes_collections or is_transaction and has_succeeded:
            replaced = tuple(name for call in calls if "$out" in str(call) for name in call.written())
            moves = bool(replaced) or any(call.method in ("drop", "rename", "command") for call in calls)
            self.steps.append(Step(user, is_mistake, is_transaction, is_gap, before, after, {"since": since, "until": self.now}, replaced, rewritten, moves))
        for place in changed(before, after) if user == USERS[0] else []:
            self.aims.setdefault(place, set()).update(changed(fields(before.get(place)), fields(after.get(place))))
        return has_succeeded

    def ids(self, step):
        """The id of a step in the history. It has none if it has changed nothing."""
        listing = history(self.db, **step.period)
        rows = listing["statements"] + listing["dropped"] + listing["definitions"]
        ids = sorted({row["statement"] for row in rows})
        demand(len(ids) == 1 or not ids and step.before == step.after, "listing", f"one statement is listed as {rows}")
        demand(all(row["user"] == f"{step.user}@admin" for row in rows), "listing", f"{step.user} is listed as {rows}")
        return ids

    def choose(self):
        mistakes = [step for step in self.steps if step.is_mistake]
        if self.plan.choice in ("ids", "half"):
            ids = [each for step in mistakes for each in self.ids(step)]
            return {"statements": ids} if ids else None
        if self.plan.choice == "period":
            return {"scope": self.db.name, "until": mistakes[-1].period["until"]}
        return {"scope": self.db.name, "user": USERS[0]}

    def undo(self, title, statements=1, **options):
        """Repeats an undo whose primary was killed. Any other refusal is a violation."""

        def attempt():
            try:
                return undo(self.stage.client, statements, **{"since": self.since, "limit": 1000} | options)
            except PyMongoError as error:
                is_failover = isinstance(error, ConnectionFailure) or error.code in FAILOVERS
                demand(is_failover and self.plan.disturbance == "kill", f"refusal of {title}", error)
                return None

        line = len(self.lines)
        self.lines.append(f"# {title} { {name: value for name, value in options.items() if isinstance(value, bool)} }")
        reply = until(attempt, "the end of the undo")
        self.lines[line] += f": {prediction(reply)}"
        return reply

    def cancel(self, earlier, **options):
        """Takes the newest statement back. That may need `removeAnyway` after a drop, a step without history, or the loss of what it can copy."""
        if self.undo("its undo", **options)["withheld"]:
            displaced = {value for step in self.steps for value, _, _ in set(placed_values(step.before)) - set(placed_values(step.after))}
            has_drop = any(step.moves_collection for step in self.steps)
            is_copy = displaced & values(earlier).keys() or is_insert_after_loss(self.steps, earlier, self.observe())
            is_copy = is_copy or any(new_numbers(earlier, self.observe()) & new_numbers(step.after, step.before) for step in self.steps)
            is_copy = is_copy or is_credit_after_debit(self.steps, earlier, self.observe())
            demand(self.has_gap() or has_drop or is_copy, "cancelled statement", "it withholds, although nothing is missing")
            as_of = self.undo("its preview", dryRun=True, removeAnyway=True, **options)["asOf"]
            self.undo("its undo", asOf=as_of, removeAnyway=True, **options)
        demand_state(self.observe(), earlier, "cancelled statement")

    def undo_in_steps(self):
        """A step may need the earlier ones: it may have moved what they have destroyed, and a write that has changed nothing has no id."""
        options = {name: value for name, value in self.plan.options.items() if name not in ("removeAnyway", "merge")}
        for number, step in reversed(list(enumerate(self.steps))):
            ids = not step.rewritten and self.ids(step)
            reply = self.undo("the next step back", ids, **options) if ids else None
            is_withheld = bool(reply and reply["withheld"])
            written = new_numbers(step.before, step.after)
            is_missing = any(earlier.removes or written & new_numbers(earlier.after, earlier.before) for earlier in self.steps[:number])
            is_missing |= is_insert_after_loss(self.steps[:number], step.before, step.after)
            is_missing |= is_credit_after_debit(self.steps[:number], step.before, step.after, step.is_transaction)
            demand(not is_withheld or is_missing, "step by step", "it withholds, although nothing is missing")
            # A transaction stays if its collection was dropped and filled again, because the new documents may have its effects.
            earlier = self.steps[:number]
            if is_withheld and any(one.is_transaction and two.moves_collection for one, two in itertools.combinations(earlier, 2)):
                as_of = self.undo("its preview", ids, dryRun=True, removeAnyway=True, **options)["asOf"]
                reply, is_withheld = self.undo("the same step anyway", ids, asOf=as_of, removeAnyway=True, **options), False
            if takes_rest := is_withheld or step.rewritten:
                reply = self.undo("this step and the earlier ones", scope=self.db.name, until=step.period["until"], **options)
            demand_state(self.observe(), self.steps[0 if takes_rest else number].before, "step by step")
            if reply and reply["statementCount"]:
                demand((reply["outcome"], reply["conflicts"]) == ("all", []), "step by step", "the reply denies the success")
            if takes_rest:
                break
        self.covered["step by step"] += len(self.steps) > 1

    def undo_at_once(self):
        plan, before, choice = self.plan, self.state, self.choose()
        if not choice:
            return
        options = choice | plan.options | ({"partial": True} if self.has_gap() else {})
        began = time.monotonic()
        preview = self.undo(f"the preview by {plan.choice}", dryRun=True, **options)
        seconds = time.monotonic() - began
        demand_state(self.observe(), before, "a preview writes nothing")
        seen = options | {"asOf": preview["asOf"]}
        with self.disturbed(seconds) as added:
            reply = self.undo("the undo", **seen)
        done = Undo(self.steps, options, reply, self.observe(), [value for own, _ in added for value in own], sum(amount for _, amount in added))
        self.check(done, properties.sum_is_kept, properties.old_values_stay, properties.foreign_values_stay, properties.outcome_is_true)
        self.count(done)
        self.covered["half of a move"] += done.has_other_half() and bool(reply["withheld"])
        if added:
            self.covered[plan.disturbance] += 1
            again = replace(done, reply=self.undo("the same undo again", **seen), after=self.observe())
            again.reply["conflicts"] += reply["conflicts"]
            again.reply["collections"] += reply["collections"]
            for check in (properties.sum_is_kept, properties.old_values_stay, properties.foreign_values_stay):
                check(again)
            return
        self.check_undisturbed(done, preview)
        again = self.undo("the same undo again", **seen if options.get("removeAnyway") or self.rng.random() < 0.5 else options)
        demand_state(self.observe(), done.after, "twice equals once")
        demand(again["outcome"] == reply["outcome"], "twice equals once", "the outcomes differ")
        self.covered["twice equals once"] += done.after != before
        if reply["conflicts"] and not options.keys() & {"force", "merge"} and self.rng.random() < 0.3:
            self.force_the_rest(done)
        elif done.after != before:
            self.undo_the_undo(done, seen)

    def check(self, done, *checks):
        for check in checks:
            # An undo that does nothing would pass most of them.
            self.covered[check.__name__.replace("_", " ")] += check(done) and done.after != done.before

    def count(self, done):
        reply = done.reply
        self.covered[f"outcome {reply['outcome']}"] += 1
        self.covered.update({f"conflict {each['reason']}" for each in reply["conflicts"]})
        self.covered.update({f"collection {each['action']}" for each in reply["collections"]})
        self.covered.update(name for name in ("overwritten", "merged", "leftOut") if reply[name])
        if done.after != done.before:
            self.covered.update([f"theme {self.plan.theme}", f"by {self.plan.choice}", "atomic" if reply["atomic"] else "batches"])

    def check_undisturbed(self, done, preview):
        plan = self.plan
        # After a failover, the reply counts only what the last attempt has written.
        names = ["outcome", "conflicts"] if plan.disturbance == "kill" else prediction(preview).keys() | prediction(done.reply).keys()
        differing = [name for name in names if prediction(preview).get(name) != prediction(done.reply).get(name)]
        merged = any(each.get("action") == "merge" for each in preview["collections"])
        demand(not differing, "preview", f"it is wrong about {differing}")
        self.covered["preview"] += done.after != done.before
        is_validated = plan.theme == "validators" and not plan.options.get("bypassDocumentValidation")
        if done.mistakes == self.steps and not self.has_gap() and merged:
            # A merge is asked to keep the new documents too.
            missing = values(done.earlier).keys() - values(done.after).keys()
            demand(not missing or done.reply["conflicts"], "earlier bytes", f"the merge lacks {sorted(missing)}")
        elif done.mistakes == self.steps and not self.has_gap() and not is_validated:
            demand_state(done.after, done.earlier, "earlier bytes")
            demand(not done.reply["conflicts"], "earlier bytes", "there are conflicts without another writer")
            self.covered["earlier bytes"] += done.after != done.before
        if not plan.changes_collections:
            self.check(done, properties.fields_are_back_or_listed, properties.repeated_deletes_stay)
            if not plan.is_unique and not is_validated:
                self.check(done, properties.independent_documents_are_back)

    def force_the_rest(self, done):
        options = done.options | {"force": True}
        preview = self.undo("a preview with force", dryRun=True, **options)
        reply = self.undo("the rest with force", asOf=preview["asOf"], **options)
        forced = replace(done, options=options, reply=reply, after=self.observe())
        demand(prediction(preview) == prediction(reply), "preview", "it is wrong about the rest")
        properties.old_values_stay(forced)
        properties.foreign_values_stay(forced)
        if not self.plan.changes_collections:
            properties.fields_are_back_or_listed(forced)
        self.covered["force afterwards"] += forced.after != done.after

    def undo_the_undo(self, done, options):
        own = {"since": self.now} | ({"bypassDocumentValidation": True} if self.plan.theme == "validators" else {})
        reply = self.undo("the undo of the undo", done.reply["undo"], **own)
        demand_state(self.observe(), done.before, "undo of the undo")
        demand((reply["outcome"], reply["conflicts"]) == ("all", []), "undo of the undo", "the reply denies the success")
        self.covered["undo of the undo"] += 1
        if self.rng.random() < 0.3:
            preview = self.undo("a new preview", dryRun=True, **{name: value for name, value in options.items() if name != "asOf"})
            self.undo("the first undo once more", **options | {"asOf": preview["asOf"]})
            demand_state(self.observe(), done.after, "undo after its undo")
            self.covered["undo after its undo"] += 1

    @contextlib.contextmanager
    def disturbed(self, seconds):
        """Surrounds an undo that takes about so long. Afterwards, the list has the values and the amount of each acknowledged write."""
        stage, kind, added, work, ended = self.stage, self.plan.disturbance, [], [], threading.Event()

        def soon(action, *arguments):
            delay = self.rng.random() * seconds * 1.5
            work.append(stage.pool.submit(lambda: (ended.wait(delay), action(*arguments))))

        if kind == "kill":
            victim = stage.cluster[self.rng.randrange(1, len(stage.cluster))]
            self.lines.append(f"# {victim.name} is killed during the undo")
            self.cleanup.callback(lambda: (victim.start(), stage.cluster.await_replicas()))
            self.covered["kill"] += 1
            soon(victim.kill)
        for label in "XYZ":
            if kind == "late writes":
                self.add(added, *self.generator(label).addition())
            elif kind == "concurrent writes":
                soon(self.add, added, *self.generator(label).addition())
        try:
            yield added
        finally:
            ended.set()
            for each in work:
                each.result()

    def add(self, added, call, texts, amount):
        try:
            result = call.run(self.stage.clients[USERS[1]][self.db.name])
        except OperationFailure as error:
            if error.code not in MISFITS:
                raise
            return
        if call.method == "insert_one" or result.modified_count:
            self.lines.append(f"{call}  # one of the {self.plan.disturbance}")
            added.append((texts, amount))


def is_insert_after_loss(steps, before, after):
    """Whether there is a new document, and one of the earlier steps has destroyed anything."""
    return bool(after.keys() - before.keys()) and any(step.removes or step.overwritten_documents for step in steps)


def numbers(state):
    return {(place, path): value for place, raw in state.items() for path, value in fields(raw).items() if type(value) is int}


def growths(before, after, is_transaction):
    """By how much each number has grown. In a transaction, the numbers of one path in one collection count together, unless one of them is new or gone."""
    old, new = numbers(before), numbers(after)
    sums = Counter()
    for key in old.keys() | new.keys():
        sums[(key[0][0], key[1]) if is_transaction and key in old and key in new else key] += new.get(key, 0) - old.get(key, 0)
    if not is_transaction or not any(sums.values()):
        return list(sums.values())
    # Each single write to a path that does not balance is a credit or a debit.
    return [-1, 1]


def is_credit_after_debit(steps, before, after, is_transaction=False):
    """Whether a number has risen, and one of the earlier steps has lowered a number without being a whole transfer."""
    has_debit = any(growth < 0 for step in steps for growth in growths(step.before, step.after, step.is_transaction))
    return has_debit and any(growth > 0 for growth in growths(before, after, is_transaction))


def simpler(plan):
    yield from (replace(plan, actions=tuple(each for each in plan.actions if each != action)) for action in reversed(plan.actions))
    yield from (replace(plan, options={name: value for name, value in plan.options.items() if name != option}) for option in plan.options if option != "bypassDocumentValidation")
    yield from (other for other in (replace(plan, disturbance=None), replace(plan, is_unique=False), replace(plan, shards=1)) if other != plan)


def shorten(failed, violation):
    """A round that violates the same property, and no longer does so without any one of its actions and options. Also its violation."""
    for plan in simpler(failed.plan):
        candidate = Round(failed.stage, plan)
        try:
            candidate.run()
        except Violation as other:
            if other.name == violation.name:
                return shorten(candidate, other)
    return failed, violation
