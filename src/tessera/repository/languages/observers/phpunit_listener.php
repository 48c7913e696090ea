<?php
// Reports the tests of PHPUnit 9 to a `Recording` of phpunit.php.

namespace TesseraObserver;

use PHPUnit\Framework\AssertionFailedError;
use PHPUnit\Framework\ErrorTestCase;
use PHPUnit\Framework\Test;
use PHPUnit\Framework\TestCase;
use PHPUnit\Framework\TestFailure;
use PHPUnit\Framework\TestListener;
use PHPUnit\Framework\TestListenerDefaultImplementation;
use PHPUnit\Framework\TestResult;
use PHPUnit\Framework\TestSuite;
use PHPUnit\Framework\WarningTestCase;
use PHPUnit\Runner\AfterLastTestHook;
use PHPUnit\Runner\BeforeTestHook;
use PHPUnit\Runner\PhptTestCase;
use Throwable;

/** The command line can add only an extension, which gets no objects. So it adds itself as a listener. */
final class Extension implements AfterLastTestHook, BeforeTestHook, TestListener
{
    use TestListenerDefaultImplementation;

    public static $next; // the recording for the next instance
    private $recording;
    private $result;
    private $status = 'passed'; // of the running test
    private $error = '';
    private $earlier = [0, 0]; // the numbers of errors and failures before it

    public function __construct()
    {
        $this->recording = self::$next;
        self::$next = null;
    }

    public function executeBeforeTest(string $test): void
    {
        if ($this->result) {
            return;
        }
        foreach (array_column(debug_backtrace(), 'object') as $caller) {
            if ($caller instanceof TestResult) {
                $this->result = $caller;
                $caller->addListener($this);
                return;
            }
        }
    }

    public function executeAfterLastTest(): void
    {
        $this->recording->finish(!($this->result && $this->result->shouldStop()));
    }

    public function addError(Test $test, Throwable $t, float $time): void
    {
        $caller = debug_backtrace(DEBUG_BACKTRACE_IGNORE_ARGS, 3)[2];
        if (($caller['class'] ?? '') !== TestSuite::class) {
            $this->fail($t);
            return;
        }
        // PHPUnit blames whichever test comes first, and skips the others.
        $this->status = 'skipped';
        if ($this->recording->add(get_class($test), '"setUpBeforeClass" hook', 'failed', self::text($t))) {
            $this->excuse();
        }
    }

    public function addFailure(Test $test, AssertionFailedError $e, float $time): void
    {
        $this->fail($e);
    }

    public function addIncompleteTest(Test $test, Throwable $t, float $time): void
    {
        $this->addSkippedTest($test, $t, $time);
    }

    public function addSkippedTest(Test $test, Throwable $t, float $time): void
    {
        $this->status = $this->status === 'failed' ? 'failed' : 'skipped';
    }

    public function endTest(Test $test, float $time): void
    {
        if (!$test instanceof WarningTestCase && $this->record($test)) {
            $this->excuse();
        }
        $this->status = 'passed';
        $this->error = '';
        $this->earlier = [$this->result->errorCount(), $this->result->failureCount()];
    }

    private static function text(Throwable $error): string
    {
        return TestFailure::exceptionToString($error) . \PHPUnit\Util\Filter::getFilteredStacktrace($error);
    }

    private function fail(Throwable $error): void
    {
        $this->status = 'failed';
        $this->error .= self::text($error);
    }

    private function record(Test $test): bool
    {
        if ($test instanceof PhptTestCase) {
            $path = (string) realpath($test->getName());
            return $this->recording->addInFile($path, basename($path), $this->status, $this->error);
        }
        $name = $test instanceof TestCase ? $test->getName() : 'run';
        // A placeholder stands for a test whose data provider has failed.
        $message = $test instanceof ErrorTestCase ? $test->getMessage() : '';
        if (preg_match('/provider specified for (\S+)::(\w+)/', $message, $match)) {
            return $this->recording->add($match[1], $match[2], $this->status, $this->error);
        }
        $title = $name === 'tearDownAfterClass' ? "\"$name\" hook" : title($name);
        return $this->recording->add(get_class($test), $title, $this->status, $this->error);
    }

    /** Removes the running test's failures from the result, which continues even with `stopOnFailure`. */
    private function excuse(): void
    {
        [$errors, $failures] = $this->earlier;
        $remove = function () use ($errors, $failures): void {
            array_splice($this->errors, $errors);
            array_splice($this->failures, $failures);
            $this->stop = false;
        };
        $remove->call($this->result);
    }
}
