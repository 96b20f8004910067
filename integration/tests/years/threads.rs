//! Runs the threads that evaluate queries in turns with the runtime. The clock stands still while they compute, however long that takes.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll, Waker};

/// The right of a thread to run.
struct Turn {
    waker: Waker,
    /// Begins the next turn.
    begin: Receiver<Waker>,
    /// Ends a turn. The channel is closed when the thread ends.
    end: Sender<()>,
}

/// It is not local to a thread, because the engine continues in a thread with a larger stack.
static TURN: Mutex<Option<Turn>> = Mutex::new(None);

/// Returns a future that gives `work` a turn whenever it is polled.
pub(crate) fn run(work: Box<dyn FnOnce() + Send>) -> BoxFuture<'static, ()> {
    let (resume, begin) = channel();
    let (end, ended) = channel();
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        let (Ok(waker), _within) = (begin.recv(), runtime.enter()) else { return };
        *TURN.lock() = Some(Turn { waker, begin, end });
        work();
        TURN.lock().take();
    });
    Box::pin(std::future::poll_fn(move |context| {
        resume.send(context.waker().clone()).unwrap();
        if ended.recv().is_ok() { Poll::Pending } else { Poll::Ready(()) }
    }))
}

/// Gives up turns until `poll` is ready.
pub(crate) fn wait(poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
    let mut turn = TURN.lock().take().expect("only threads of the simulation wait");
    while poll(&mut Context::from_waker(&turn.waker)).is_pending() {
        turn.end.send(()).unwrap();
        match turn.begin.recv() {
            Ok(waker) => turn.waker = waker,
            // The runtime has ended. The thread must not run beside the next installation.
            Err(_) => loop {
                std::thread::park();
            },
        }
    }
    *TURN.lock() = Some(turn);
}
