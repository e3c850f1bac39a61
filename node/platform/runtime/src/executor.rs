//! Runs the tasks of HTTP/2 connections on the thread that uses them.

use std::future::Future;

use crate::task;

/// Runs tasks on this thread's runtime.
#[derive(Debug, Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        task::spawn_detached("backend stream", future);
    }
}
