//! Tests of two sites. Each is a real state machine; `testing` stands in for the gateways between them.

mod convergence_test;
mod order_test;
mod testing;
