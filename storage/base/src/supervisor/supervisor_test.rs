//! Restarts, and the detection of stuck tasks. `tests/clients/cluster/test_supervisor.py` covers the real tasks.

use std::sync::{Arc, mpsc};

use parking_lot::Mutex;

use super::*;

fn declare_task<OnPanic>(name: &'static str, max_idle_seconds: Option<u64>) -> SupervisedTask<OnPanic> {
    SupervisedTask(TaskDeclaration { name, max_idle_seconds }, PhantomData)
}

fn problem_after(name: &str, seconds: u64) -> Option<TaskProblem> {
    registry::task_problems_if_idle_for(seconds).into_iter().find(|problem| problem.task == name)
}

#[tokio::test(start_paused = true)]
async fn the_restart_delay_doubles_up_to_its_limit_and_a_stable_run_resets_it() {
    let starts = Arc::new(Mutex::new(Vec::new()));
    let run = declare_task::<RestartTask>("backoff", None).run(starts.clone(), |starts| async move {
        starts.lock().push(Instant::now());
        let count = starts.lock().len();
        if count == 12 {
            sleep(STABLE_AFTER).await;
        }
        assert_eq!(count, 13, "simulated panic");
    });
    run.await;
    let gaps: Vec<_> = starts.lock().windows(2).map(|pair| (pair[1] - pair[0]).as_millis() / 100).collect();
    assert_eq!(gaps, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 601]);
}

#[tokio::test(start_paused = true)]
async fn a_task_is_reported_from_its_third_panic_until_it_has_run_for_a_minute() {
    declare_task::<RestartTask>("failing", None).spawn((), |()| std::future::pending());
    for expected in [None, None, Some("injected fault")] {
        faults::inject_fault("failing", TaskFault::Panic);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(problem_after("failing", 0).and_then(|problem| problem.panic).as_deref(), expected);
    }
    assert_eq!(problem_after("failing", 60), None);
}

#[tokio::test(start_paused = true)]
async fn only_a_periodic_task_is_stuck_when_it_does_not_wake_up() {
    let periodic = declare_task::<RestartTask>("periodic", Some(20)).spawn((), |()| std::future::pending());
    declare_task::<RestartTask>("waiting", None).spawn((), |()| std::future::pending());
    sleep(Duration::from_millis(1)).await;
    assert_eq!(problem_after("periodic", 20), None);
    assert_eq!(problem_after("periodic", 22).map(|problem| problem.seconds), Some(22));
    assert_eq!(problem_after("waiting", 1 << 20), None);
    periodic.abort();
    periodic.await.unwrap_err();
    assert_eq!(problem_after("periodic", 22), None);
}

#[test]
fn a_thread_is_stuck_only_within_a_step_and_its_panic_stops_its_disk() {
    let (stop, stopped) = mpsc::channel();
    let body = || {
        mark_thread_busy();
        assert_eq!(problem_after("writer", 62).unwrap().disk.as_deref(), Some("d1"));
        mark_thread_idle();
        assert_eq!(problem_after("writer", 62), None);
        panic!("last step\nsecond line");
    };
    declare_task::<StopDisk>("writer", None)
        .spawn_thread("d1".into(), body, move |why| stop.send(why).unwrap())
        .unwrap();
    assert_eq!(stopped.recv().unwrap().to_string(), "the task writer panicked: last step");
}
