"""The benchmark `bench/run soak`. Each module uses only those above it.

changes     a summary of changes, and the change stream that must deliver them
load        the data, and the paced clients
backup      the backup that follows the cluster, and its restore
figures     the figures of each tenth, and the rule by which they are flat
__main__    options, the order of a run, and its checks
"""
