"""Experiments that Sacred records: their configuration, metrics, files and failures."""

import os
from pathlib import Path

import pytest
from gridfs import GridFS
from pymongo import MongoClient
from sacred import SETTINGS, Experiment
from sacred.observers import MongoObserver

SETTINGS.HOST_INFO.INCLUDE_CPU_INFO = False
SETTINGS.CAPTURE_MODE = "no"


def test_runs_are_recorded(tmp_path):
    client = MongoClient(os.environ["PSDB_URI"])
    database = client.get_default_database()
    experiment = Experiment("training", save_git_info=False)
    experiment.observers.append(MongoObserver(client=client, db_name=database.name))
    experiment.add_config(rate=2)
    (weights := tmp_path / "weights").write_bytes(os.urandom(600_000))

    @experiment.main
    def train(_run, rate):
        for step in range(3):
            _run.log_scalar("loss", step / rate, step)
        _run.add_artifact(str(weights))
        return rate

    experiment.run()
    with pytest.raises(ZeroDivisionError):
        experiment.run(config_updates={"rate": 0})

    runs = list(database.runs.find().sort("_id"))
    assert [(run["_id"], run["status"], run["config"]["rate"]) for run in runs] == [(1, "COMPLETED", 2), (2, "FAILED", 0)]
    assert database.metrics.find_one({"run_id": 1})["values"] == [0, 0.5, 1]
    assert GridFS(database).get(runs[0]["artifacts"][0]["file_id"]).read() == weights.read_bytes()
    ((_, source),) = runs[1]["experiment"]["sources"]
    assert GridFS(database).get(source).read() == Path(__file__).read_bytes()
