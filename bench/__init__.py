"""The benchmarks, which `bench/run` starts. docs/internals/BENCHMARKING.md explains their use. Each package uses only those above it.

common      servers, clients and data that several benchmarks share
benchmarks  one module or package for each benchmark
runner      finds and starts a benchmark, and writes the tables of the manual
"""
