"""The alerting rules, evaluated by promtool."""

import json
import os
import re
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).parents[2]
RULES = REPOSITORY / "packaging/prometheus/alerts.yml"
GOOD_MINUTES = 40

# For each alert: the minutes after which it fires, and a good and a bad value of its metrics. The time of promtool begins at 0.
FAULTS = {
    "PsdbNodeDown": (2, {"up": (1, 0)}),
    "PsdbAllNodesDown": (2, {"up": (1, 0)}),
    "PsdbNodeNotReady": (5, {"psdb_ready": (1, 0)}),
    "PsdbShardsUnavailable": (2, {"psdb_cluster_shards_unavailable": (0, 1)}),
    "PsdbCatalogUnavailable": (2, {"psdb_cluster_catalog_has_majority": (1, 0)}),
    "PsdbWritesRefused": (2, {"psdb_cluster_shards_without_space": (0, 1)}),
    "PsdbCopiesMissing": (15, {"psdb_cluster_copies_missing": (0, 1)}),
    "PsdbWitnessesMissing": (15, {"psdb_cluster_witnesses_missing": (0, 1)}),
    "PsdbWitnessLogFilling": (1, {"psdb_witness_log_bytes": (25, 26), "psdb_witness_log_limit_bytes": (100, 100)}),
    "PsdbTooFewVoters": (15, {"psdb_cluster_groups_lacking_voters": (0, 1)}),
    "PsdbNoLossSurvived": (15, {"psdb_cluster_losses_survived": (1, 0), "psdb_cluster_nodes": (3, 3)}),
    "PsdbClusterCritical": (5, {"psdb_cluster_health_level": (1, 2)}),
    "PsdbClusterProblem": (30, {"psdb_cluster_health_level": (0, 1)}),
    "PsdbDiskFilling": (5, {"psdb_disk_free_bytes": (200, 199), "psdb_disk_reserve_bytes": (100, 100)}),
    "PsdbBackupStopped": (5, {"psdb_backups_stopped": (0, 1)}),
    "PsdbBackupDamaged": (5, {"psdb_backups_damaged": (0, 1)}),
    "PsdbBackupOld": (15, {"psdb_backup_newest_time_seconds": (-86400, -93600)}),
    "PsdbBackupNotVerified": (15, {"psdb_backup_verified_time_seconds": (-1123200, -1209600)}),
    "PsdbAuditLinesLost": (1, {"psdb_audit_lines_lost_total": (0, 1)}),
    "PsdbClockWrong": (10, {"psdb_clock_ahead_seconds": (5, 6)}),
    "PsdbExpiryBehind": (10, {"psdb_clock_expiry_lag_seconds": (600, 601)}),
}


def scenario(alert, minutes, metrics, fires=True):
    """One of two nodes begins to report the bad values. Times of backups come from the catalog, so both nodes report those."""

    def series(name, node, before, after):
        domain = ', domain="node"' if "losses" in name else ""
        values = [before] * GOOD_MINUTES + [after] * (minutes + 1)
        return {"series": f'{name}{{job="psdb", instance="{node}"{domain}}}', "values": " ".join(map(str, values))}

    def firing(minute, count):
        expression = f'count(ALERTS{{alertname="{alert}", alertstate="firing"}}) or vector(0)'
        return {"expr": expression, "eval_time": f"{minute}m", "exp_samples": [{"labels": "{}", "value": count}]}

    inputs = [series(name, "a", good, bad) for name, (good, bad) in metrics.items()]
    inputs += [series(name, "b", good, bad if "_time_" in name or fires and alert == "PsdbAllNodesDown" else good) for name, (good, bad) in metrics.items()]
    checks = [firing(GOOD_MINUTES + minutes - 1, 0), firing(GOOD_MINUTES + minutes, int(fires))]
    return {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}


def test_each_alert_fires_once_its_fault_has_lasted(tmp_path):
    assert re.findall(r"alert: (\w+)", RULES.read_text()) == list(FAULTS)
    tests = [scenario(alert, *fault) for alert, fault in FAULTS.items()]
    tests.append(scenario("PsdbNoLossSurvived", 15, {"psdb_cluster_losses_survived": (0, 0), "psdb_cluster_nodes": (2, 2)}, fires=False))
    tests.append(scenario("PsdbAllNodesDown", 2, {"up": (1, 0)}, fires=False))
    tests.append(scenario("PsdbAllNodesDown", 2, {"up": (1, "stale")}))
    tests.append(scenario("PsdbShardsUnavailable", 2, {"psdb_cluster_shards_unavailable": ("NaN", 1)}))
    tests.append(scenario("PsdbWitnessLogFilling", 1, {"psdb_witness_log_entries": (25, 26), "psdb_witness_log_limit_entries": (100, 100)}))
    file = tmp_path / "tests.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    for words in (["check", "rules", RULES], ["test", "rules", file]):
        subprocess.run([os.environ["PROMTOOL"], *words], check=True)


def test_the_rules_use_real_metrics_and_are_in_the_manual():
    def names(pattern, path):
        return set(re.findall(pattern, (REPOSITORY / path).read_text()))

    assert names(r"psdb_\w+", RULES) <= names(r"psdb_\w+", "docs/reference/METRICS.md")
    assert names(r"Psdb\w+", RULES) == names(r"Psdb\w+", "docs/operate/MONITORING.md")
