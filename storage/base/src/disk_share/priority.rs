//! Marks a task's disk operations as background work. The mark is task-local, and internal requests pass it on.

tokio::task_local! {
    static CURRENT: Option<IoPriority>;
}

/// The importance of background work, which sets its share of a disk that clients also use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IoPriority {
    /// No redundancy is missing: rebalancing, conversion and verification.
    Low,
    /// A copy or shard is missing.
    Repair,
    /// One more failure would lose data.
    Urgent,
}

impl IoPriority {
    const ALL: [Self; 3] = [Self::Low, Self::Repair, Self::Urgent];

    /// The priority of repairing a chunk that would survive the loss of `spare_pieces` more pieces.
    pub fn for_repair(spare_pieces: isize) -> Self {
        if spare_pieces > 0 { Self::Repair } else { Self::Urgent }
    }

    /// The fraction of a disk's time that work of this priority may take from clients.
    pub fn disk_time_fraction(self) -> f64 {
        match self {
            Self::Low => 0.2,
            Self::Repair => 0.5,
            Self::Urgent => 0.8,
        }
    }

    /// The name in internal requests and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Low => "low",
            Self::Repair => "repair",
            Self::Urgent => "urgent",
        }
    }

    pub fn parse(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|priority| priority.name().as_bytes() == name)
    }

    /// Returns the priority of the current task, or `None` if it is not background work.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(|priority| *priority).ok()?
    }

    /// Makes this the current priority while `future` is polled. Spawned tasks do not inherit it.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        Self::scope_optional(Some(self), future)
    }

    /// Like [`IoPriority::scope`], where `None` stands for a client's request.
    pub fn scope_optional<F: Future>(priority: Option<Self>, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(priority, future)
    }
}
