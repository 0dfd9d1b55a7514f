//! Calls the generic methods of release 0.4.0, which cannot be named without arguments. The closures never run.

use cairn_gateway::*;

fn any<T>() -> T {
    unreachable!()
}

#[test]
fn generic_methods_exist() {
    let _ = || {
        let _ = auth::SignedForm::parse(|_| None, &auth::Rules::s3(""));
        let _ = error::S3Error::with(any(), "").detail("", "");
        let _ = policy::Policy::check_keys(any(), |_| true);
        any::<policy::Context<'_>>().with("", "").push("", "");
        let _ = sse::Customer::from_headers(any(), || true);
        let _ = sse::Customer::of_source(any(), || true);
        xml::Document::display(any(), "", 0);
        let _ = xml::Reader::read(any(), |_| Ok(()));
        ops::bucket::list::Page::write(any(), any(), any(), |_, _, _| ());
        let _ = gateway::Gateway::count_login(any(), any);
    };
    let _ = async |access: &gate::Access, gateway: &gateway::Gateway| {
        use cairn_storage_api::meta::{Command, Query};
        use futures::stream::empty;

        let _ = data::DataPath::store_stream(any(), any(), empty(), 0, any(), true, None).await;
        let _ = data::DataPath::store_part_stream(any(), any(), empty(), 0, any(), None).await;
        let _ = data::DataPath::restore_chunk(any(), any(), 0, empty()).await;
        let _ = ops::bucket::list::Owners::of(any(), std::iter::empty()).await;
        let _ = access.query(|_| any()).await;
        let _ = access.command(|_| any()).await;
        let _ = access.command_from(access, |_| any()).await;
        let _ = access.command_as(any(), |_| any()).await;
        let _ = access.read(|_| any::<Query>()).await;
        let _ = access.submit(|_| any::<Command>()).await;
        let _ = access.submit_from(access, |_| any::<Command>()).await;
        let _ = access.submit_under(any(), |_| any::<Command>()).await;
        let _ = access.set(any(), None, |_| any()).await;
        let _ = access.change(any(), |_| any()).await;
        let _ = gateway.read_root(any(), any::<Query>()).await;
        let _ = gateway.submit_to_root(any(), any::<Command>()).await;
        let _ = gateway.search_audit_log(any(), (None, 0), |_| true).await;
        let _ = gateway.gone(std::iter::empty()).await;
        let _ = sts::Directory::sign_in(any(), "", "", |_| Ok(())).await;
        let _ = middleware::Service::handle(any(), http::Request::new(axum::body::Body::empty())).await;
    };
}
