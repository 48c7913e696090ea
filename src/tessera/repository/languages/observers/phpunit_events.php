<?php
// Reports the tests of PHPUnit 10 and newer to a `Recording` of phpunit.php.

namespace TesseraObserver;

use PHPUnit\Event\Code;
use PHPUnit\Event\Event;
use PHPUnit\Event\Facade;
use PHPUnit\Event\Test;
use PHPUnit\Event\TestRunner;
use PHPUnit\Event\TestSuite;

/** Gets each event before PHPUnit's own subscribers do. */
final class Tracer implements \PHPUnit\Event\Tracer\Tracer
{
    private const HOOK_FAILURE = '/\\\\(BeforeFirst|AfterLast)TestMethod(Errored|Failed)$/';
    private array $recorded = []; // the status of the running test and whether it is excused, by its id
    private array $excused = []; // events that PHPUnit has collected, or is about to
    private bool $isComplete = true;

    public function __construct(private Recording $recording)
    {
    }

    public function trace(Event $event): void
    {
        $this->removeExcused();
        if ($event instanceof TestRunner\ExecutionStarted) {
            $this->subscribe();
        } elseif ($event instanceof Test\PreparationStarted) {
            $this->recorded = [];
        } elseif ($event instanceof Test\Failed || $event instanceof Test\Errored) {
            $this->excuseIf($this->add($event->test(), 'failed', self::text($event)), $event);
        } elseif (preg_match(self::HOOK_FAILURE, $event::class)) {
            $title = "\"{$event->calledMethod()->methodName()}\" hook";
            $isExcused = $this->recording->add($event->testClassName(), $title, 'failed', self::text($event));
            $this->excuseIf($isExcused, $event);
        } elseif ($event instanceof Test\Skipped || $event instanceof Test\MarkedIncomplete) {
            $this->add($event->test(), 'skipped');
        } elseif ($event instanceof TestSuite\Skipped) {
            array_map(fn ($test) => $this->add($test, 'skipped'), $event->testSuite()->tests()->asArray());
        } elseif ($event instanceof Test\Finished) {
            $this->add($event->test(), 'passed');
        } elseif ($event instanceof TestRunner\ExecutionAborted) {
            $this->isComplete = false;
        } elseif ($event instanceof \PHPUnit\Event\Application\Finished) {
            $this->recording->finish($this->isComplete);
        }
    }

    /** Removes the excused failures from those that decide PHPUnit's exit code. */
    public function removeExcused(): void
    {
        if (!$this->excused) {
            return;
        }
        $isOther = fn (Event $event) => !in_array($event, $this->excused, true);
        $remove = function () use ($isOther): void {
            $this->testErroredEvents = array_values(array_filter($this->testErroredEvents, $isOther));
            $this->testFailedEvents = array_values(array_filter($this->testFailedEvents, $isOther));
        };
        $collector = new \ReflectionMethod(\PHPUnit\TestRunner\TestResult\Facade::class, 'collector');
        $remove->call($collector->invoke(null));
        $this->excused = [];
    }

    private static function text(Event $event): string
    {
        return $event->throwable()->description() . $event->throwable()->stackTrace();
    }

    /** An error in `setUp` is a test's last event, and must be removed before `stopOnError` notices it. */
    private function subscribe(): void
    {
        $subscriber = new class ($this) implements Test\ErroredSubscriber {
            public function __construct(private Tracer $tracer)
            {
            }

            public function notify(Test\Errored $event): void
            {
                $this->tracer->removeExcused();
            }
        };
        (fn () => $this->deferredDispatcher()->registerSubscriber($subscriber))->call(Facade::instance());
    }

    private function excuseIf(bool $isExcused, Event $event): void
    {
        if ($isExcused) {
            $this->excused[] = $event;
        }
    }

    /** Records a test, unless it already has a result that is as bad. Returns true if it is excused. */
    private function add(Code\Test $test, string $status, string $error = ''): bool
    {
        [$earlier, $isExcused] = $this->recorded[$test->id()] ?? [null, false];
        if ($earlier === 'failed' || ($earlier && $status !== 'failed')) {
            return $isExcused;
        }
        $isExcused = $test instanceof Code\TestMethod
            ? $this->recording->add($test->className(), title($test->name()), $status, $error)
            : $this->recording->addInFile(realpath($test->file()), basename($test->file()), $status, $error);
        $this->recorded[$test->id()] = [$status, $isExcused];
        return $isExcused;
    }
}
