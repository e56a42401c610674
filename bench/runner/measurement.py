"""Measures one table, and writes it into the manual. Invariant: a table names each way in which its run has departed from its recipe."""

import dataclasses
import shlex
import subprocess

from bench.common.options import ROOT
from bench.common.table import markdown

from . import documents, machine
from .commands import ENVIRONMENT, Programs, command_line, printed
from .output import Output
from .tables import RECIPES

README, SAVED = ROOT / "README.md", ROOT / "target/figures"
# What a build of the program reads.
SOURCES = ["Cargo.toml", "Cargo.lock", "src", "crates"]
# From a few percent on, waking a thread is expensive, which slows PSDB down more than its peers.
STOLEN_MAX = 0.05


class NotMeasured(Exception):
    pass


@dataclasses.dataclass(frozen=True)
class Measurement:
    origin: str
    outputs: list[str]


def measure(name: str, programs: Programs, further_options: list[str], is_busy: bool) -> Measurement:
    if printed("git", "status", "--porcelain", "--", *SOURCES):
        raise NotMeasured("the source has changes that no commit names")
    commit = printed("git", "log", "-1", "--format=%h", "--abbrev=8", "--", *SOURCES)
    commands = [command_line(*programs.words(command), *further_options) for command in RECIPES[name].commands]
    if not is_busy and not machine.becomes_idle():
        raise NotMeasured("other programs keep the cores busy; stop them, or give --busy")
    before = machine.Ticks.now()
    with (SAVED / f"{name}.log").open("w") as log:
        outputs = []
        for words in commands:
            with subprocess.Popen(words, cwd=ROOT, env=ENVIRONMENT, text=True, stdout=subprocess.PIPE, stderr=log) as process:
                try:
                    outputs.append(process.communicate()[0])
                except SystemExit:
                    # Unlike Ctrl-C, a SIGTERM has not reached the benchmark, which must stop its servers.
                    process.terminate()
                    raise
            print(outputs[-1], file=log, flush=True)
            if process.returncode:
                raise NotMeasured(f"the benchmark has failed; see {log.name}")
    if not is_busy and (stolen := before.stolen_since()) > STOLEN_MAX:
        raise NotMeasured(f"the host has withheld {stolen:.0%} of the cores' time; see {log.name}")
    origin = f"commit `{commit}`, {machine.description()}."
    if further_options:
        origin += f" With `{shlex.join(further_options)}`."
    if is_busy:
        origin += " Other programs shared the cores."
    return Measurement(origin, outputs)


def write(name: str, measurement: Measurement) -> None:
    recipe, page = RECIPES[name], documents.page_of(name)
    table = recipe.table(*map(Output, measurement.outputs))
    text = documents.with_table(page.read_text(), name, f"{measurement.origin}\n\n{recipe.conditions()}", table)
    readme = documents.with_headlines(README.read_text(), table)
    if table.plot:
        page.with_name(f"{name}.svg").write_text((ROOT / table.plot).read_text())
    page.write_text(text)
    README.write_text(readme)
    print(f"\n{markdown(table.header, table.rows)}")
