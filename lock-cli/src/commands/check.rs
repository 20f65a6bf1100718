//! `fencelock check`: tests whether locks work on the store, and suggests fixes.

use fencelock::BackendError;
use fencelock::backend::Finding;
use serde_json::json;

use crate::commands::inspect::print_line;
use crate::exit;
use crate::failure::{Failure, explain};
use crate::log::printable;
use crate::options::args::Check;
use crate::store::password::hide_user;
use crate::store::{Connecting, open};

pub(crate) async fn check(check: &Check) -> Result<u8, Failure> {
    let findings = match open(&check.store, Connecting::Later).await {
        Ok(store) => store.check(&check.store.prefix).await?,
        // Report this as a finding too. An example is a directory that cannot be opened.
        Err(failure) if failure.code == exit::UNAVAILABLE => {
            let error = BackendError::permanent(failure.message).with_cause(failure.cause);
            vec![Finding::not_connected(&error)]
        }
        Err(failure) => return Err(failure),
    };
    let lines = if check.json {
        findings.iter().map(as_json).collect()
    } else {
        as_text(&findings)
    };
    print_line(&lines.join("\n"))?;
    let has_failed = findings.iter().any(Finding::is_failure);
    Ok(if has_failed { exit::UNAVAILABLE } else { 0 })
}

/// Formats each finding and its advice as lines. Each server of a quorum gets a heading.
fn as_text(findings: &[Finding]) -> Vec<String> {
    let (mut lines, mut member) = (Vec::new(), None);
    for finding in findings {
        if finding.member.as_deref() != member {
            member = finding.member.as_deref();
            lines.push(format!("{}:", member.unwrap_or("all servers together")));
        }
        let (verdict, topic) = (finding.verdict, finding.topic);
        lines.push(format!(
            "{verdict:<8} {topic:<11} {}",
            explain(&finding.text, finding.cause)
        ));
        if let Some(advice) = &finding.advice {
            lines.push(format!("{:<8} {:<11} {advice}", "", "to do:"));
        }
    }
    lines.iter().map(|line| printable(line)).collect()
}

fn as_json(finding: &Finding) -> String {
    let json = json!({
        "topic": finding.topic,
        "verdict": finding.verdict.to_string(),
        "text": hide_user(&explain(&finding.text, finding.cause)),
        "advice": finding.advice,
        "server": finding.member,
    });
    json.to_string()
}
