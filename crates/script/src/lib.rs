//! Runs the JavaScript of queries in confined child processes.
