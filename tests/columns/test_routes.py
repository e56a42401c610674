"""Neither the choice of shards nor that of columns changes an answer."""

import pytest

from tests.harness import Cluster, until

ANY_CASE = {"locale": "en", "strength": 2}


def test_a_scan_of_columns_reports_its_time_limit(single: Cluster) -> None:
    shop = single[0].connect().shop
    shop.client.admin.command("setParameter", columnsMinDocuments=1)
    shop.sales.insert_many({"n": n} for n in range(5_000))

    def has_columns() -> bool:
        shop.sales.aggregate([{"$group": {"_id": None, "sum": {"$sum": "$n"}}}])
        return shop.command("collStats", "sales").get("psdbColumns", {}).get("state") == "ready"

    until(has_columns, "the build of columns")
    slow = {"$expr": {"$lt": [{"$sum": {"$map": {"input": {"$range": [0, {"$add": ["$n", 100_000]}]}, "in": "$$this"}}}, 0]}}
    assert [shop.command("count", "sales", query=slow, maxTimeMS=100, check=False).get("code") for _ in range(3)] == [50] * 3


@pytest.mark.parametrize("key", ["shard", "placement"])
def test_a_key_finds_all_strings_that_a_collation_takes_for_equal(single: Cluster, key: str) -> None:
    client = single[0].connect()
    shops, query = client.shop.shops, {"chain": "acme"}
    shops.create_index([("place", "2dsphere")])
    shops.insert_many({"chain": chain, "place": [0, 0]} for chain in ("Acme", "ACME", "acme", "AcMe", "aCME", "other"))
    client.shop.one.insert_one(dict(query))
    if key == "shard":
        client.admin.command("shardCollection", "shop.shops", key={"chain": "hashed"}, numInitialChunks=4)
    else:
        client.admin.command("psdbReshard", "shop.shops", shards=4)
        client.admin.command("psdbReshard", "shop.shops", placementKey="chain")
    near = {"$geoNear": {"near": [0, 0], "spherical": True, "distanceField": "far", "query": query}}
    for stage in (near, {"$match": query}):
        assert len(list(shops.aggregate([stage], collation=ANY_CASE))) == 5, stage
    for name, join in (
        ("$lookup", {"pipeline": [near]}),
        ("$lookup", {"localField": "chain", "foreignField": "chain"}),
        ("$lookup", {"let": {"own": "$chain"}, "pipeline": [{"$match": {"$expr": {"$eq": ["$chain", "$$own"]}}}]}),
        ("$graphLookup", {"startWith": "$chain", "connectFromField": "none", "connectToField": "chain"}),
    ):
        (row,) = client.shop.one.aggregate([{name: {"from": "shops", "as": "found", **join}}], collation=ANY_CASE)
        assert len(row["found"]) == 5, join
    assert len(shops.distinct("_id", query, collation=ANY_CASE)) == 5
    assert shops.update_many(query, {"$set": {"seen": True}}, collation=ANY_CASE).modified_count == 5
    assert [shops.delete_one(query, collation=ANY_CASE).deleted_count for _ in range(6)] == [1] * 5 + [0]
