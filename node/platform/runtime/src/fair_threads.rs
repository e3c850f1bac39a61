//! Threads for the computations of requests that are too long for workers. Tenants use them in turns.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::task::{Background, Threads};

/// A tenant has jobs on a quarter of the threads at most, or in the queue for them. So its other jobs wait behind those
/// of all other tenants, and it cannot keep any of them waiting by itself. Threads start when they are first needed.
///
/// Each waiting job belongs to a request in flight, whose limits therefore bound the queues.
#[derive(Debug)]
pub struct FairThreads<K> {
    name: &'static str,
    threads: Threads,
    free_threads: Arc<Semaphore>,
    tenant_jobs_max: usize,
    state: Arc<Mutex<State<K>>>,
}

#[derive(Debug)]
struct State<K> {
    idle: Vec<Arc<Background>>,
    /// Only those with jobs.
    tenants: BTreeMap<K, TenantJobs>,
}

#[derive(Debug)]
struct TenantJobs {
    count: usize,
    free: Arc<Semaphore>,
}

/// A job from its arrival to its end. It moves to the thread, so a caller that stops waiting frees nothing early.
struct Turn<K: Ord> {
    state: Arc<Mutex<State<K>>>,
    tenant: K,
    thread: Option<Arc<Background>>,
    permits: Vec<OwnedSemaphorePermit>,
}

/// Runs jobs in place.
impl<K: Ord + Clone + Send + 'static> Default for FairThreads<K> {
    fn default() -> Self {
        Self::new("", Threads::This, 1)
    }
}

impl<K: Ord + Clone + Send + 'static> FairThreads<K> {
    pub fn new(name: &'static str, threads: Threads, workers: usize) -> Self {
        let count = workers.max(SHARES);
        Self {
            name,
            threads,
            free_threads: Arc::new(Semaphore::new(count)),
            tenant_jobs_max: count / SHARES,
            state: Arc::new(Mutex::new(State { idle: Vec::new(), tenants: BTreeMap::new() })),
        }
    }

    /// Runs `job` when it is the tenant's turn. Returns `None` if no thread can be started, or if the job panics.
    pub async fn run<T: Send + 'static>(
        &self,
        tenant: &K,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (mut turn, own) = self.enter(tenant);
        turn.permits.push(own.acquire_owned().await.ok()?);
        turn.permits.push(Arc::clone(&self.free_threads).acquire_owned().await.ok()?);
        let idle = self.state.lock().idle.pop();
        let thread = idle.or_else(|| self.start_thread())?;
        turn.thread = Some(Arc::clone(&thread));
        let job = move || {
            let _turn = turn;
            job()
        };
        thread.run(job).await.ok()
    }

    fn enter(&self, tenant: &K) -> (Turn<K>, Arc<Semaphore>) {
        let mut state = self.state.lock();
        let new = || TenantJobs { count: 0, free: Arc::new(Semaphore::new(self.tenant_jobs_max)) };
        let jobs = state.tenants.entry(tenant.clone()).or_insert_with(new);
        jobs.count += 1;
        let turn = Turn {
            state: Arc::clone(&self.state),
            tenant: tenant.clone(),
            thread: None,
            permits: Vec::new(),
        };
        (turn, Arc::clone(&jobs.free))
    }

    fn start_thread(&self) -> Option<Arc<Background>> {
        let thread = Background::start(self.name, self.threads);
        thread
            .inspect_err(
                |error| tracing::warn!(%error, name = self.name, "cannot start a thread for requests"),
            )
            .ok()
            .map(Arc::new)
    }
}

impl<K: Ord> Drop for Turn<K> {
    /// The permits are released after this, when the thread is idle again.
    fn drop(&mut self) {
        let mut state = self.state.lock();
        state.idle.extend(self.thread.take());
        if let Some(jobs) = state.tenants.get_mut(&self.tenant) {
            jobs.count -= 1;
            if jobs.count == 0 {
                state.tenants.remove(&self.tenant);
            }
        }
    }
}

/// How many tenants it takes to occupy all threads.
const SHARES: usize = 4;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::sync::Barrier;
    use std::task::Poll;

    use super::*;

    /// Returns a job that has been polled once, and is not done.
    async fn begun<F: Future>(job: F) -> Pin<Box<F>> {
        let mut job = Box::pin(job);
        assert!(poll_fn(|cx| Poll::Ready(job.as_mut().poll(cx))).await.is_pending());
        job
    }

    /// Returns a job that ends when the barrier is passed.
    fn blocking() -> (Arc<Barrier>, impl FnOnce() + Send) {
        let barrier = Arc::new(Barrier::new(2));
        (Arc::clone(&barrier), move || {
            barrier.wait();
        })
    }

    #[tokio::test]
    async fn tenant_occupies_one_thread_even_if_its_callers_give_up() {
        let threads = FairThreads::new("test", Threads::Own, 1);
        let [flooding, neighbour] = ["a", "b"];
        let (barrier, job) = blocking();
        drop(begun(threads.run(&flooding, job)).await);
        let mut waiting = Vec::new();
        for number in 0..10 {
            waiting.push(begun(threads.run(&flooding, move || number)).await);
        }
        assert_eq!(threads.free_threads.available_permits(), SHARES - 1);
        let there = threads.run(&neighbour, || std::thread::current().id()).await.unwrap();
        assert_ne!(there, std::thread::current().id());
        barrier.wait();
        for (number, job) in waiting.into_iter().enumerate() {
            assert_eq!(job.await, Some(number));
        }
        assert!(threads.state.lock().tenants.is_empty());
    }

    #[tokio::test]
    async fn free_thread_goes_to_a_newcomer_before_an_earlier_job_of_its_last_tenant() {
        let threads = FairThreads::new("test", Threads::Own, 1);
        let busy = ["a", "b", "c", "d"];
        let mut barriers = Vec::new();
        for tenant in &busy {
            let (barrier, job) = blocking();
            drop(begun(threads.run(tenant, job)).await);
            barriers.push(barrier);
        }
        let order = Arc::new(Mutex::new(Vec::new()));
        let noting = |name| {
            let order = Arc::clone(&order);
            move || order.lock().push(name)
        };
        let newcomer = "e";
        let again = begun(threads.run(&busy[0], noting("again"))).await;
        let first = begun(threads.run(&newcomer, noting("newcomer"))).await;
        barriers.remove(0).wait();
        tokio::join!(again, first);
        assert_eq!(*order.lock(), ["newcomer", "again"]);
        for barrier in barriers {
            barrier.wait();
        }
    }
}
