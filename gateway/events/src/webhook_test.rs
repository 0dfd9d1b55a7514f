use std::sync::Arc;

use axum::Router;
use parking_lot::Mutex;

use super::*;
use crate::message::tests::sample_event;

#[test]
fn debug_output_contains_no_token() {
    let headers = Webhook::new("http://host/", Some("s3cret"), None).unwrap().headers;
    assert_eq!(headers[header::AUTHORIZATION], "Bearer s3cret");
    assert!(!format!("{headers:?}").contains("s3cret"));
}

#[tokio::test]
async fn a_blanket_400_drops_few_events_but_an_event_specific_400_drops_each() {
    let statuses = Arc::new(Mutex::new([200; 2]));
    let shared = statuses.clone();
    let respond = move |body: String| {
        let status = shared.lock()[usize::from(body.contains("s3:TestEvent"))];
        std::future::ready(StatusCode::from_u16(status).unwrap())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = Webhook::new(&format!("http://{}/", listener.local_addr().unwrap()), None, None).unwrap();
    tokio::spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());

    let put = EventNotification::from(sample_event(EventKind::Put, 1, 0));
    for (step, (of_event, of_test, expected)) in [
        (400, 400, 0),
        (400, 200, 40),
        (200, 400, 0),
        (400, 400, MAX_UNCHECKED_REFUSALS),
        (200, 200, 0),
        (503, 503, 0),
        (400, 400, 0),
        (422, 422, 40),
    ]
    .into_iter()
    .enumerate()
    {
        *statuses.lock() = [of_event, of_test];
        let mut refused = 0;
        for _ in 0..40 {
            refused += u32::from(
                webhook
                    .post_and_confirm_refusal(&put)
                    .await
                    .is_err_and(|failure| failure.kind == CallFailureKind::Refused),
            );
        }
        assert_eq!(refused, expected, "step {step}");
    }
}
