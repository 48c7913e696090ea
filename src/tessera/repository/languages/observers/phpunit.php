<?php
// Records the result of each test that PHPUnit runs in this process. It must work on PHP 7.3.
//
// An autoloader waits until PHPUnit's classes are available, and then attaches the listener for its version.
// A test is *excused* if it already fails on the target branch. Its failure is removed from PHPUnit's result,
// so PHPUnit still decides whether anything else has failed.

namespace TesseraObserver {
    use PHPUnit\Runner\Version;

    /** The file of one run's results. */
    final class Recording
    {
        private const ERROR_BYTES_MAX = 2000;
        private const FATAL_ERRORS = E_ERROR | E_PARSE | E_COMPILE_ERROR;
        private $root;
        private $excused;
        private $directory;
        private $file;
        private $hasNewFailure = false;

        public function __construct(array $settings)
        {
            $this->root = $settings['root'];
            $this->excused = array_flip($settings['excused']);
            $this->directory = getcwd();
            is_dir(__DIR__ . '/results') || @mkdir(__DIR__ . '/results');
            $name = sprintf('%.0f-%d-phpunit', microtime(true) * 1e9, getmypid());
            $this->file = fopen(__DIR__ . "/results/$name", 'ab');
            register_shutdown_function(function (): void {
                // A fatal error, such as one in a test's syntax, explains itself and fails the run.
                if ((error_get_last()['type'] ?? 0) & self::FATAL_ERRORS) {
                    $this->finish(true);
                }
            });
        }

        /** Records a test or a hook of a class. Returns true if it has failed, as it was known to. */
        public function add(string $class, string $title, string $status, string $error = ''): bool
        {
            $path = class_exists($class, false) ? (new \ReflectionClass($class))->getFileName() : '';
            return $this->addInFile((string) $path, "$class::$title", $status, $error);
        }

        public function addInFile(string $path, string $title, string $status, string $error): bool
        {
            $file = $this->relative($path) ?? $this->relative($this->directory) ?? '.';
            $name = ($file === '.' ? '' : "$file::") . str_replace($this->root, '.', $title);
            $name = json_decode(json_encode($name, JSON_INVALID_UTF8_SUBSTITUTE));
            $isExcused = $status === 'failed' && isset($this->excused[$name]);
            $this->hasNewFailure = $this->hasNewFailure || ($status === 'failed' && !$isExcused);
            $test = ['name' => $name, 'status' => $status, 'file' => $file, 'is_excused' => $isExcused];
            $this->append(['test' => $test + ['error' => substr($error, 0, self::ERROR_BYTES_MAX) ?: '']]);
            return $isExcused;
        }

        /** Ends the run. Only a new failure is a good reason for it to be incomplete. */
        public function finish(bool $isComplete): void
        {
            if ($isComplete || $this->hasNewFailure) {
                $this->append(['event' => 'finished']);
            }
        }

        private function relative(string $path): ?string
        {
            $isInside = strpos($path, "$this->root/") === 0;
            return $isInside ? substr($path, strlen($this->root) + 1) : null;
        }

        private function append(array $line): void
        {
            fwrite($this->file, json_encode($line, JSON_INVALID_UTF8_SUBSTITUTE) . "\n");
        }
    }

    /** Returns the title of a test, with its data set in brackets, and without the separator of names. */
    function title(string $name): string
    {
        return preg_replace('/ (with data set .*)/s', '[$1]', str_replace('::', ':', $name), 1);
    }

    /** Restores the variables that would make this process's children load an observer. */
    function hide(array $additions): void
    {
        foreach ($additions as [$name, $text, $separator]) {
            if (strpos((string) getenv($name), $text) === false) {
                continue;
            }
            $value = (string) substr(str_replace($text . $separator, '', getenv($name) . $separator), 0, -1);
            if ($value === '') {
                putenv($name);
                unset($_SERVER[$name], $_ENV[$name]);
            } else {
                putenv("$name=$value");
                $_SERVER[$name] = $value;
                $_ENV = array_replace($_ENV, array_intersect_key([$name => $value], $_ENV));
            }
        }
    }

    /** The autoloader. It loads no class itself. */
    function attach(string $class): void
    {
        if (strpos($class, 'PHPUnit') !== 0 || defined('TesseraObserver\ATTACHED')) {
            return;
        }
        define('TesseraObserver\ATTACHED', true);
        $settings = json_decode(file_get_contents(__DIR__ . '/settings.json'), true);
        hide($settings['added']);
        // A test in a separate process loads all of this process's files again, except for these.
        foreach (['prepend', 'phpunit', 'phpunit_events', 'phpunit_listener'] as $name) {
            $GLOBALS['__PHPUNIT_ISOLATION_EXCLUDE_LIST'][] = __DIR__ . "/$name.php";
        }
        if (interface_exists('PHPUnit\Event\Tracer\Tracer')) {
            require __DIR__ . '/phpunit_events.php';
            \PHPUnit\Event\Facade::instance()->registerTracer(new Tracer(new Recording($settings)));
        } elseif (class_exists(Version::class) && (float) Version::series() >= 9.1) {
            add_extension(new Recording($settings));
        }
    }

    /** Makes PHPUnit 9 create an `Extension`. Its interfaces may not be available before that. */
    function add_extension(Recording $recording): void
    {
        $arguments = $_SERVER['argv'];
        array_splice($_SERVER['argv'], 1, 0, ['--extensions', Extension::class]);
        spl_autoload_register(function (string $class) use ($recording, $arguments): void {
            if ($class === Extension::class) {
                $_SERVER['argv'] = $arguments;
                require __DIR__ . '/phpunit_listener.php';
                Extension::$next = $recording;
            }
        });
    }

    spl_autoload_register('TesseraObserver\attach');
}

namespace Composer\Autoload {
    /** Takes the place of PHP's function for Composer, whose autoloader would otherwise always come first. */
    function spl_autoload_register(callable $loader, bool $throw = true, bool $prepend = false): bool
    {
        \spl_autoload_register($loader, $throw, $prepend);
        if (!defined('TesseraObserver\ATTACHED')) {
            \spl_autoload_unregister('TesseraObserver\attach');
            \spl_autoload_register('TesseraObserver\attach', true, true);
        }
        return true;
    }
}
