//! Writes the text format of Prometheus.

use std::fmt::{Display, Write as _};

/// A page of metrics. Writing to it cannot fail.
#[derive(Default)]
pub(super) struct Page {
    text: String,
    /// Name of the last metric.
    last: &'static str,
}

impl Page {
    /// Adds a value with labels. All values of a metric must follow each other. Names of counters end in `_total`.
    pub(super) fn labelled(
        &mut self,
        name: &'static str,
        help: &str,
        labels: &[(&str, &str)],
        value: impl Display,
    ) {
        let text = &mut self.text;
        if std::mem::replace(&mut self.last, name) != name {
            let kind = if name.ends_with("_total") {
                "counter"
            } else {
                "gauge"
            };
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        }
        text.push_str(name);
        for (index, (label, value)) in labels.iter().enumerate() {
            let before = if index == 0 { '{' } else { ',' };
            let _ = write!(
                text,
                "{before}{label}=\"{}\"",
                value.replace(['"', '\\', '\n'], "_")
            );
        }
        let _ = writeln!(text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    pub(super) fn value(&mut self, name: &'static str, help: &str, value: impl Display) {
        self.labelled(name, help, &[], value);
    }

    pub(super) fn flag(&mut self, name: &'static str, help: &str, value: bool) {
        self.value(name, help, u8::from(value));
    }

    pub(super) fn known(&mut self, name: &'static str, help: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.value(name, help, value);
        }
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}
