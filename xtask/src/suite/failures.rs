//! Collects the output of failed tests, to repeat it at the end of a long log.

/// The lines repeated from the start of a test's output. The whole output appears earlier in the log.
const FIRST_LINES: usize = 10;
/// The lines repeated from its end, where pytest and Playwright name the error.
const LAST_LINES: usize = 35;

/// The output of failed tests, extracted from the test runner's output.
#[derive(Debug, Default)]
pub(super) struct Failures {
    tests: Vec<Vec<String>>,
    /// Whether the current line is in the section where a test program prints the output of failed tests.
    is_reading: bool,
}

impl Failures {
    /// Processes one line of output.
    pub(super) fn read(&mut self, line: &str) {
        if line.starts_with("---- ") && line.ends_with(" stdout ----") {
            self.is_reading = true;
            self.tests.push(Vec::new());
        } else if line == "failures:" || line.starts_with("test result: ") {
            // Only a list of the failed tests' names follows.
            self.is_reading = false;
        }
        if let Some(test) = self.tests.last_mut().filter(|_| self.is_reading) {
            test.push(line.to_owned());
        }
    }

    /// The collected lines, test by test.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().flat_map(|lines| {
            let (first, rest) = lines.split_at(lines.len().min(FIRST_LINES));
            let (left_out, last) = rest.split_at(rest.len().saturating_sub(LAST_LINES));
            let gap = left_out.first().map(|_| "[..]");
            first.iter().map(String::as_str).chain(gap).chain(last.iter().map(String::as_str))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_output_of_failed_tests_is_collected() {
        let mut failures = Failures::default();
        let output = "test a ... ok\ntest b ... FAILED\n\nfailures:\n\n---- b stdout ----\nError: no stream\n\nfailures:\n    b\n\n\
                      test result: FAILED. 1 passed; 1 failed\nrunning 1 test";
        output.lines().for_each(|line| failures.read(line));
        assert_eq!(failures.lines().collect::<Vec<_>>(), ["---- b stdout ----", "Error: no stream", ""]);
    }

    #[test]
    fn long_output_keeps_its_start_and_its_end() {
        let mut failures = Failures::default();
        failures.read("---- a stdout ----");
        (0..100).for_each(|number| failures.read(&number.to_string()));
        failures.read("---- b stdout ----");
        let lines: Vec<_> = failures.lines().collect();
        assert_eq!(lines[9..12], ["8", "[..]", "65"]);
        assert_eq!(lines[45..], ["99", "---- b stdout ----"]);
    }
}
