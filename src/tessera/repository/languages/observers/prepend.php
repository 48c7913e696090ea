<?php
// Every PHP process of the check runs a copy of this file first, as its `auto_prepend_file`.
// So it must parse on any version of PHP, define no variable, and leave other programs alone.

namespace TesseraObserver;

/** Returns the `auto_prepend_file` that this file has taken the place of, or an empty string. */
function replaced_file()
{
    $replaced = '';
    $files = array_merge(array(php_ini_loaded_file()), explode(",\n", (string) php_ini_scanned_files()));
    foreach (array_filter($files) as $file) {
        $settings = @parse_ini_file(trim($file));
        if (isset($settings['auto_prepend_file']) && realpath($settings['auto_prepend_file']) !== __FILE__) {
            $replaced = $settings['auto_prepend_file'];
        }
    }
    return $replaced;
}

function runs_tests()
{
    $arguments = isset($_SERVER['argv']) ? $_SERVER['argv'] : array();
    $queries = '/^(-h$|--(help|version|atleast-version|(list|check|show|warm)-|\w+-configuration))/';
    return $arguments
        && preg_match('/^(simple-)?phpunit[-.\d]*(\.phar)?$/', basename($arguments[0]))
        && !preg_grep($queries, $arguments);
}

if (PHP_VERSION_ID >= 70300 && runs_tests()) {
    require __DIR__ . '/phpunit.php';
}
if (replaced_file() !== '') {
    require replaced_file();
}
