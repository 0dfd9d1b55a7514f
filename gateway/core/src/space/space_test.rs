use futures::future::join_all;
use tokio::time::sleep;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_thousand_callers_share_one_computation_even_if_the_first_is_cancelled() {
    let cached = CachedComputation::default();
    let get =
        |caller: u32| cached.get_or_start(MIN_CACHE_TTL, || sleep(MIN_CACHE_TTL / 2).map(move |()| caller).boxed());
    assert!(timeout(MIN_CACHE_TTL / 4, get(0)).await.is_err());
    assert_eq!(join_all((1..=1000).map(get)).await, [0; 1000]);
    assert_eq!(get(1).await, 0);
    sleep(MIN_CACHE_TTL).await;
    assert_eq!(get(2).await, 2);
}
