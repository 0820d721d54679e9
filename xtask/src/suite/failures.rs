//! Collects the output of failed tests, to repeat it at the end of a long log.

/// The most lines repeated per test; the full output appears earlier in the log.
const LINES_MAX: usize = 30;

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
        let Some(test) = self.tests.last_mut().filter(|test| self.is_reading && test.len() <= LINES_MAX) else {
            return;
        };
        test.push(if test.len() < LINES_MAX { line.to_owned() } else { "[..]".to_owned() });
    }

    /// The collected lines, test by test.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        self.tests.iter().flatten().map(String::as_str)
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
    fn long_output_is_truncated_per_test() {
        let mut failures = Failures::default();
        failures.read("---- a stdout ----");
        (0..100).for_each(|number| failures.read(&number.to_string()));
        failures.read("---- b stdout ----");
        let lines: Vec<_> = failures.lines().collect();
        assert_eq!((lines.len(), &lines[29..]), (32, &["28", "[..]", "---- b stdout ----"][..]));
    }
}
