//! The Cargo features. A line of `features.txt` has a crate, a feature, and the features of the
//! same crate that it enables.

use std::process::Command;

use serde_json::Value;

fn enables(features: &Value, feature: &str, other: &str) -> bool {
    features[feature].as_array().is_some_and(|enabled| {
        let mut enabled = enabled.iter().filter_map(Value::as_str);
        feature == other || enabled.any(|next| enables(features, next, other))
    })
}

#[test]
fn every_released_feature_exists_and_enables_the_same_features() {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    for line in include_str!("features.txt").lines() {
        let words: Vec<_> = line.split(' ').collect();
        let package = packages
            .iter()
            .find(|it| it["name"] == words[0])
            .expect(line);
        for other in &words[1..] {
            assert!(enables(&package["features"], words[1], other), "{line}");
        }
    }
}
