"""Patterns of applications, beside MongoDB. Each module uses only those above it.

pattern  a pattern, and the database that it runs in
reads    patterns that read a web shop
writes   patterns that write
"""
