"""The benchmark of `$search` and `$vectorSearch`.

The cost of a query is the mean CPU time with one client: of PSDB's whole process, of PostgreSQL's backend, or of the call of a library.
A build counts until the node is idle again. Each vector search gets the least effort with which it finds 95% of the exact best ten.

Invariants: the data and the queries come from fixed seeds, and a wrong answer ends the run. Each module uses only those above it.

measure       the cost of builds and of queries, and the rows of the table
node          one node of PSDB with one collection
corpus        generated texts, and queries for them
text          `$search` beside tantivy
cranfield     the quality of the ranking, beside Lucene's
embeddings    vectors, queries with filters, and their exact answers
vector_peers  faiss and pgvector
vectors       `$vectorSearch` beside them
"""

import os

# Idle threads of numpy and faiss would spin during the next measurement. Both read these variables when they are imported.
os.environ.update(OPENBLAS_NUM_THREADS="1", OMP_WAIT_POLICY="passive")
