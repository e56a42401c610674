"""Measures the operations of drivers while one of three nodes hangs, or while all are saturated. `bench/run hung` starts it."""
