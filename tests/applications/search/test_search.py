"""Full-text, vector and hybrid search with LangChain, LlamaIndex and Haystack. No test waits between a write and a search."""

import os

import pymongo
from embedding import DIMENSIONS, LocalEmbeddings, embed
from haystack import Document
from haystack.utils import Secret
from haystack_integrations.components.retrievers import mongodb_atlas as retrievers
from haystack_integrations.document_stores import mongodb_atlas as stores
from langchain_mongodb import MongoDBAtlasVectorSearch
from langchain_mongodb.index import create_fulltext_search_index
from langchain_mongodb.retrievers import MongoDBAtlasHybridSearchRetriever
from llama_index.core.schema import TextNode
from llama_index.core.vector_stores import VectorStoreQuery
from llama_index.vector_stores import mongodb as llama
from pymongo.operations import SearchIndexModel

BOTH, BY_MEANING, BY_WORD, *_ = TEXTS = [
    "The puppy sleeps in its basket.",
    "A young dog is taking a nap.",
    "The kernel scheduler sleeps until the next hardware interrupt arrives.",
    "Kittens rest on the sofa.",
    "Interest rates rose in March.",
]
QUESTION = "puppy sleeps"
TIMEOUT_S = 60


def test_langchain(collection):
    store = MongoDBAtlasVectorSearch(collection, LocalEmbeddings(), auto_create_index=False)
    store.create_vector_search_index(DIMENSIONS, filters=["number"], wait_until_complete=TIMEOUT_S)
    create_fulltext_search_index(collection, "words", "text", wait_until_complete=TIMEOUT_S)
    ids = store.add_texts(TEXTS, [{"number": number} for number in range(len(TEXTS))])

    def hybrid(**options):
        retriever = MongoDBAtlasHybridSearchRetriever(vectorstore=store, search_index_name="words", **options)
        return [found.page_content for found in retriever.invoke(QUESTION)]

    best, *others = hybrid(k=3)
    assert (best, set(others)) == (BOTH, {BY_MEANING, BY_WORD})
    assert hybrid(k=1, pre_filter={"number": {"$eq": 2}}) == [BY_WORD]
    store.delete(ids[:1])
    assert set(hybrid(k=2)) == {BY_MEANING, BY_WORD}


def test_llama_index(collection):
    database = collection.database
    store = llama.MongoDBAtlasVectorSearch(database.client, pymongo.AsyncMongoClient(os.environ["PSDB_URI"]), database.name, collection.name)
    store.create_vector_search_index(DIMENSIONS, "embedding", "cosine", wait_until_complete=TIMEOUT_S)
    store.create_fulltext_search_index("text", wait_until_complete=TIMEOUT_S)
    store.add([TextNode(text=text, embedding=embed(text)) for text in TEXTS])

    def search(mode, count):
        query = VectorStoreQuery(query_str=QUESTION, query_embedding=embed(QUESTION), mode=mode, similarity_top_k=count)
        return [node.text for node in store.query(query).nodes]

    assert search("default", 2) == [BOTH, BY_MEANING]
    assert search("text_search", 3) == [BOTH, BY_WORD]
    best, *others = search("hybrid", 3)
    assert (best, set(others)) == (BOTH, {BY_MEANING, BY_WORD})


def test_haystack(collection):
    collection.database.synonyms.insert_one({"mappingType": "equivalent", "synonyms": ["puppy", "dog"]})
    synonyms = [{"name": "animals", "analyzer": "lucene.standard", "source": {"collection": "synonyms"}}]
    vectors = [{"type": "vector", "path": "embedding", "numDimensions": DIMENSIONS, "similarity": "cosine"}]
    collection.create_search_index(SearchIndexModel({"mappings": {"dynamic": True}, "synonyms": synonyms}, "words"))
    collection.create_search_index(SearchIndexModel({"fields": vectors, "approximate": True}, "vectors", "vectorSearch"))
    store = stores.MongoDBAtlasDocumentStore(
        mongo_connection_string=Secret.from_env_var("PSDB_URI"),
        database_name=collection.database.name,
        collection_name=collection.name,
        vector_search_index="vectors",
        full_text_search_index="words",
    )
    store.write_documents([Document(content=text, embedding=embed(text)) for text in TEXTS])

    def search(retriever, *query, **options):
        return [found.content for found in retriever(document_store=store).run(*query, **options)["documents"]]

    words = retrievers.MongoDBAtlasFullTextRetriever
    assert search(words, "shceduler", fuzzy={"maxEdits": 1}) == [BY_WORD]
    assert set(search(words, "dog", synonyms="animals", match_criteria="any")) == {BOTH, BY_MEANING}
    assert search(retrievers.MongoDBAtlasEmbeddingRetriever, embed(QUESTION), top_k=2) == [BOTH, BY_MEANING]
