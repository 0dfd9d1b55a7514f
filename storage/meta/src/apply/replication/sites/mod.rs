//! Tests of two sites. Each is a real state machine; `testing` stands in for the gateways between them.
//!
//! `CAIRN_MODEL_SEEDS` sets the number of random histories, and `CAIRN_MODEL_FIRST_SEED` the first seed.

mod convergence_test;
mod order_test;
mod testing;
