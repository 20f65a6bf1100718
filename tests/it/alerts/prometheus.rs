//! Collects scraped pages as Prometheus does, and evaluates the alert rules on them with promtool.

use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

/// The time between two scrapes, and between two evaluations of the rules.
pub(super) const INTERVAL: Duration = Duration::from_secs(15);

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/service/alerts.yaml");

/// Whether promtool is missing. The test is then skipped.
pub(super) fn is_missing() -> bool {
    let is_missing = Command::new("promtool").arg("--version").output().is_err();
    if is_missing {
        lock_testkit::skip("only `.ci/run alerts` installs promtool");
    }
    is_missing
}

/// The samples of each series, by the number of their scrape.
pub(super) struct Prometheus {
    /// The time of scrape 0 in seconds since 1970. The clock of promtool shows 0 then.
    start: f64,
    series: BTreeMap<String, BTreeMap<u64, f64>>,
}

impl Prometheus {
    pub(super) fn new(start: f64) -> Self {
        let series = BTreeMap::new();
        Self { start, series }
    }

    /// Stores the `page` that `instance` has exported at `time` after the start.
    pub(super) fn add(&mut self, instance: &str, time: Duration, page: &str) {
        for line in page.lines().filter(|line| line.starts_with("fencelock_")) {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let mut value: f64 = value.parse().unwrap();
            if name.ends_with("_timestamp_seconds") {
                value -= self.start;
            }
            let series = format!("{name}{{job=\"shop\",instance=\"{instance}\",{labels}");
            let samples = self.series.entry(series).or_default();
            samples.insert(time.as_secs() / INTERVAL.as_secs(), value);
        }
    }

    /// Asserts that exactly the `alerts` were firing at some time in the `range` before `end`.
    pub(super) fn assert_fired(&self, end: Duration, range: Duration, alerts: &[&str]) {
        let input = self
            .series
            .iter()
            .map(|(series, samples)| json!({"series": series, "values": values(samples)}));
        let expected = alerts.iter().map(
            |alert| json!({"labels": format!("{{alertname=\"Fencelock{alert}\"}}"), "value": 1}),
        );
        let firing = format!("ALERTS{{alertstate=\"firing\"}}[{}s]", range.as_secs());
        let interval = format!("{}s", INTERVAL.as_secs());
        let test = json!({
            "rule_files": [RULES],
            "evaluation_interval": interval,
            "tests": [{
                "interval": interval,
                "input_series": input.collect::<Vec<_>>(),
                "promql_expr_test": [{
                    "expr": format!("max by (alertname) (max_over_time({firing}))"),
                    "eval_time": format!("{}s", end.as_secs()),
                    "exp_samples": expected.collect::<Vec<_>>(),
                }],
            }],
        });
        // JSON is valid YAML.
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{test:#}")).unwrap();
        let mut promtool = Command::new("promtool");
        let output = promtool.args(["test", "rules"]).arg(file.path()).output();
        let output = output.unwrap();
        let text = [output.stdout, output.stderr].concat();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&text)
        );
    }
}

/// The samples in promtool's notation. Prometheus marks a series as stale when it disappears.
fn values(samples: &BTreeMap<u64, f64>) -> String {
    let (last, _) = samples.last_key_value().unwrap();
    let values = (0..=*last).map(|scrape| samples.get(&scrape).map_or("_".into(), f64::to_string));
    values.collect::<Vec<_>>().join(" ") + " stale"
}
