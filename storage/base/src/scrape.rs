//! Metrics whose subject can go away, such as a replica, the leadership of a group or a disk.
//!
//! The process's recorder exports every series until the process exits. A [`GaugeCollector`] instead reports its gauges at
//! each scrape, so they end with their subject, and Prometheus marks them as stale. A metric name must be exported by
//! collectors or by the recorder, never by both.

use std::collections::{BTreeMap, HashSet};
use std::fmt::{Display, Write};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::types::DiskId;

type CollectFn = dyn Fn(&mut ScrapedGauges) + Send + Sync;

static COLLECTORS: Mutex<Vec<Weak<CollectFn>>> = Mutex::new(Vec::new());
static HELP_TEXTS: Mutex<BTreeMap<&'static str, &'static str>> = Mutex::new(BTreeMap::new());

/// A function that is called at every scrape, until this value is dropped.
#[must_use = "the gauges are exported only while the collector exists"]
pub struct GaugeCollector {
    _collect: Arc<CollectFn>,
}

impl GaugeCollector {
    /// Registers `collect`. It must not wait for a disk or the network, because metrics matter most during a fault.
    pub fn register(collect: impl Fn(&mut ScrapedGauges) + Send + Sync + 'static) -> Self {
        let collect: Arc<CollectFn> = Arc::new(collect);
        let mut collectors = COLLECTORS.lock();
        collectors.retain(|collector| collector.strong_count() > 0);
        collectors.push(Arc::downgrade(&collect));
        Self { _collect: collect }
    }
}

/// The results of the collectors for one scrape.
#[derive(Default)]
pub struct ScrapedGauges {
    /// Values by metric name and formatted labels.
    gauges: BTreeMap<&'static str, BTreeMap<String, f64>>,
    omitted_disks: HashSet<String>,
}

impl ScrapedGauges {
    /// Adds a finite sample. Of two with the same name and labels, that of the newer collector is exported.
    pub fn set_gauge(&mut self, name: &'static str, labels: &[(&str, &dyn Display)], value: f64) {
        let format = |(label, value): &(&str, &dyn Display)| {
            let escaped = value.to_string().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            format!("{label}=\"{escaped}\"")
        };
        let labels = labels.iter().map(format).collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        self.gauges.entry(name).or_default().insert(labels, value);
    }

    /// Leaves out every series with this `disk` label, including those of the recorder.
    pub fn omit_disk(&mut self, disk: DiskId) {
        self.omitted_disks.insert(disk.to_string());
    }

    fn append_to(&self, mut text: String) -> String {
        for (name, samples) in &self.gauges {
            // Writing to a string cannot fail.
            if let Some(help) = HELP_TEXTS.lock().get(name) {
                let _ = writeln!(text, "# HELP {name} {help}");
            }
            let _ = writeln!(text, "# TYPE {name} gauge");
            for (labels, value) in samples {
                let _ = writeln!(text, "{name}{labels} {value}");
            }
            text.push('\n');
        }
        let is_exported = |line: &&str| disk_label(line).is_none_or(|disk| !self.omitted_disks.contains(disk));
        text.split_inclusive('\n').filter(is_exported).collect()
    }
}

fn disk_label(line: &str) -> Option<&str> {
    let (_, rest) = line.split_once("{disk=\"").or_else(|| line.split_once(",disk=\""))?;
    rest.split('"').next()
}

/// Sets the help text of a gauge that collectors export. It must be one line without backslashes.
pub fn describe_gauge(name: &'static str, help: &'static str) {
    HELP_TEXTS.lock().insert(name, help);
}

/// Returns all metrics in the Prometheus text format, given the recorder's output in that format.
pub fn render_metrics(recorder_output: String) -> String {
    let collectors: Vec<_> = COLLECTORS.lock().iter().filter_map(Weak::upgrade).collect();
    let mut gauges = ScrapedGauges::default();
    collectors.iter().for_each(|collect| collect(&mut gauges));
    gauges.append_to(recorder_output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gauge_is_exported_once_and_ends_with_its_collectors() {
        let register = |value| {
            GaugeCollector::register(move |gauges| gauges.set_gauge("queue", &[("target", &"a\"b\\\n")], value))
        };
        let exported = |value| format!("# HELP queue Items.\n# TYPE queue gauge\nqueue{{target={value}\n\n");
        describe_gauge("queue", "Items.");
        let older = register(1.0);
        let newer = register(2.5);
        assert_eq!(render_metrics(String::new()), exported(r#""a\"b\\\n"} 2.5"#));
        drop(newer);
        assert_eq!(render_metrics(String::new()), exported(r#""a\"b\\\n"} 1"#));
        drop(older);
        assert_eq!(render_metrics("recorded 1\n".to_owned()), "recorded 1\n");
    }

    #[test]
    fn an_omitted_disk_has_no_series() {
        let mut gauges =
            ScrapedGauges { omitted_disks: HashSet::from(["gone".to_owned()]), ..ScrapedGauges::default() };
        gauges.set_gauge("leads", &[("group", &1), ("disk", &"gone")], 1.0);
        let recorder_output = "up{disk=\"gone\"} 0\nup{disk=\"here\"} 1\nsync_bucket{disk=\"gone\",le=\"1\"} 3\n";
        assert_eq!(gauges.append_to(recorder_output.to_owned()), "up{disk=\"here\"} 1\n# TYPE leads gauge\n\n");
    }
}
