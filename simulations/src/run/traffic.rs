//! Measures the traffic in the periods of the objectives that are about it.

use std::rc::Rc;

use tokio::time::sleep_until;

use super::RunContext;
use crate::judge::Traffic;

/// Records the traffic in the period of the objective at this position.
pub(super) async fn measure(stage: Rc<RunContext>, position: usize) {
    let objective = &stage.scenario.objectives[position];
    sleep_until(stage.zero + objective.from).await;
    let before = so_far(&stage);
    sleep_until(stage.zero + objective.until).await;
    stage.traffic.borrow_mut().insert(position, so_far(&stage).since(&before));
}

fn so_far(stage: &RunContext) -> Traffic {
    let mut body_bytes = stage.driver.uploaded_bytes();
    for (load, downloaded) in stage.scenario.loads.iter().zip(stage.downloaded_bytes.borrow().iter()) {
        *body_bytes.entry(load.name.clone()).or_default() += downloaded;
    }
    Traffic { body_bytes, queues: stage.driver.queue_counts() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::testing::{TestRun, ms};

    #[test]
    fn only_bytes_that_arrive_in_the_period_count() {
        let run = TestRun::new(&["objective = [{ kind = 'goodput', least = 1, from = '2s', until = '4s' }]"]);
        let download = async {
            for (at_ms, bytes) in [(1_999, 1), (2_001, 20), (3_999, 300), (4_001, 4_000)] {
                sleep_until(run.stage.zero + ms(at_ms)).await;
                run.stage.downloaded_bytes.borrow_mut()[0] += bytes;
            }
        };
        run.block_on(async {
            tokio::join!(measure(Rc::clone(&run.stage), 0), download);
        });
        assert_eq!(run.stage.traffic.borrow()[&0].body_bytes["web"], 320);
    }
}
