use futures::future::join_all;
use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_thousand_callers_share_one_computation_even_if_the_first_is_cancelled() {
    let recent = Recent::default();
    let get = |caller: u32| recent.get(MIN_LIFETIME, || sleep(MIN_LIFETIME / 2).map(move |()| caller).boxed());
    assert!(timeout(MIN_LIFETIME / 4, get(0)).await.is_err());
    assert_eq!(join_all((1..=1000).map(get)).await, [0; 1000]);
    assert_eq!(get(1).await, 0);
    sleep(MIN_LIFETIME).await;
    assert_eq!(get(2).await, 2);
}
