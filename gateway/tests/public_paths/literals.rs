//! Checks that released structs can still be built and taken apart field by field.

#[test]
fn a_routed_row_has_a_handler_field() {
    let _ = || cairn_gateway::router::route(unreachable(), unreachable(), unreachable()).map(|row| &row.handler);

    fn unreachable<T>() -> T {
        unreachable!()
    }
}

#[test]
fn an_exhaustive_literal_of_stored_compiles() {
    let _ =
        |size, md5, checksum, body, since, seal| cairn_gateway::data::Stored { size, md5, checksum, body, since, seal };
}
