//! Threads that are kept for a moment after their task.
//!
//! The allocator keeps about 10 MiB for each thread that has processed requests. Tokio uses its blocking threads in turn, so all of them
//! would stay and have this memory. Here, the thread that has finished last gets the next task, and the others end.

use parking_lot::Mutex;
use std::sync::mpsc;
use std::thread::ThreadId;
use std::time::Duration;

/// Time without a task after which a thread ends.
const MAX_IDLE: Duration = Duration::from_secs(3);

/// Work for a thread. It calls its argument exactly once, before it reports its result, and must not panic afterwards.
pub(crate) type Task = Box<dyn FnOnce(&dyn Fn()) + Send>;

/// The threads without a task, in the order in which they have finished.
static IDLE: Mutex<Vec<(ThreadId, mpsc::Sender<Task>)>> = Mutex::new(Vec::new());

/// Gives a task to a thread. Returns it if no thread can be started.
pub(crate) fn start(task: Task) -> Option<Task> {
    let idle = IDLE.lock().pop();
    let thread = idle.map(|(_, thread)| thread).unwrap_or_else(|| {
        let (sender, tasks) = mpsc::channel();
        let own = sender.clone();
        drop(std::thread::Builder::new().name("compute".to_owned()).spawn(move || serve(&own, &tasks)));
        sender
    });
    thread.send(task).err().map(|refused| refused.0)
}

fn serve(own: &mpsc::Sender<Task>, tasks: &mpsc::Receiver<Task>) {
    let id = std::thread::current().id();
    loop {
        match tasks.recv_timeout(MAX_IDLE) {
            Ok(task) => task(&|| IDLE.lock().push((id, own.clone()))),
            // If the thread is not in the list, a task is on its way.
            Err(_) if IDLE.lock().extract_if(.., |(other, _)| *other == id).next().is_some() => return,
            Err(_) => {}
        }
    }
}
