"""Vectors in the mappings of a text index, and what `explain` says of searches."""

import pytest
from pymongo.errors import OperationFailure

from tests.harness import until

VECTOR = {"type": "knnVector", "dimensions": 2, "similarity": "euclidean"}
WORD = {"$search": {"index": "books", "text": {"path": "title", "query": "river"}}}


def similar(path="facts.plot", **options):
    return {"$vectorSearch": {"index": "books", "path": path, "queryVector": [0, 0], "limit": 3, "numCandidates": 30, **options}}


def found(books, stage):
    return [book["_id"] for book in books.aggregate([stage])]


def explained(books, stages, verbosity="executionStats"):
    return books.database.command("explain", {"aggregate": books.name, "pipeline": stages, "cursor": {}}, verbosity=verbosity)


@pytest.fixture
def books(coll):
    titles = ["river", "hill"]
    coll.insert_many({"_id": n, "title": titles[n % 2], "year": n, "facts": {"plot": [n, 0], "pages": n}} for n in range(20))
    facts = {"type": "document", "dynamic": True, "fields": {"plot": [VECTOR], "shelf": {"type": "token", "normalizer": "lowercase"}}}
    fields = {"title": [{"type": "string"}, {"type": "token"}], "facts": facts}
    coll.create_search_index({"name": "books", "definition": {"mappings": {"fields": fields}}})
    until(lambda: next(coll.list_search_indexes())["queryable"], "the build")
    return coll


def test_one_index_serves_words_and_vectors(books):
    assert len(found(books, WORD)) == 10
    assert found(books, similar(filter={"title": "hill"})) == [1, 3, 5]
    assert found(books, similar(filter={"facts.pages": {"$gt": 7}})) == [8, 9, 10]
    for path in ("year", "facts.shelf"):
        with pytest.raises(OperationFailure, match=f"Path '{path}' needs to be indexed"):
            found(books, similar(filter={path: "a"}))
    assert [index["type"] for index in books.list_search_indexes()] == ["search"]
    books.update_search_index("books", {"mappings": {"dynamic": True}})
    with pytest.raises(OperationFailure, match="needs the type vectorSearch"):
        found(books, similar())


@pytest.mark.parametrize("field", [{**VECTOR, "dimensions": 0}, {**VECTOR, "similarity": "near"}, {"type": "embeddedDocuments", "fields": {"v": VECTOR}}])
def test_a_wrong_vector_is_refused_with_its_definition(coll, field):
    coll.insert_one({})
    with pytest.raises(OperationFailure):
        coll.create_search_index({"definition": {"mappings": {"fields": {"plot": field}}}})


def test_explain_runs_a_search_and_writes_nothing(books):
    for stage, hits in ((WORD, 10), (similar(), 3)):
        reply = explained(books, [stage, {"$out": "copy"}])
        assert reply["executionStats"]["nReturned"] == hits <= reply["executionStats"]["totalDocsExamined"]
        assert [(plan["stage"], plan["status"]) for plan in reply["psdbSearches"]] == [("SEARCH_INDEX", "READY")]
        assert "warning" not in reply
    assert books.database.list_collection_names() == [books.name]
    assert "executionStats" not in explained(books, [WORD], "queryPlanner")


def test_explain_has_the_rows_of_each_stage_after_a_search(books):
    meta = {"$searchMeta": WORD["$search"]}
    fusion = {"$rankFusion": {"input": {"pipelines": {"a": [WORD], "b": [similar()]}}}}
    for stage, hits in ((WORD, 10), (similar(), 3), (meta, 1), (fusion, 11)):
        stages = explained(books, [stage, {"$count": "n"}])["stages"]
        assert [each["nReturned"] for each in stages] == [hits, 1]
        assert stages[0]["executionTimeMillisEstimate"] <= stages[1]["executionTimeMillisEstimate"]


def test_an_explained_pipeline_is_no_use_of_an_index(books):
    books.create_index("year")
    assert explained(books, [{"$match": {"year": 3}}, {"$count": "n"}])["executionStats"]["totalKeysExamined"] > 0
    assert not any(each["accesses"]["ops"] for each in books.aggregate([{"$indexStats": {}}]) if each["name"] == "year_1")


def test_explain_names_a_misspelt_index_at_any_depth(books):
    wrong = {"$search": {**WORD["$search"], "index": "boks"}}
    fusion = {"$rankFusion": {"input": {"pipelines": {"a": [wrong], "b": [similar()]}}}}
    for stages in ([wrong], [fusion], [{"$unionWith": {"coll": books.name, "pipeline": [wrong]}}]):
        assert "no search index 'boks'. It has 'books'" in explained(books, stages, "queryPlanner")["warning"]
