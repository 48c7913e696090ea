// Record the result of each test that jest, vitest, mocha or node:test runs in this process.
// Every Node process of a check loads a copy of this file, so it must leave other programs alone.
"use strict";

const { existsSync, mkdirSync, openSync, readFileSync, realpathSync, writeSync } = require("fs");
const Module = require("module");
const path = require("path");
const { Readable } = require("stream");

const start = process.cwd();
let isOpen = false; // a runner that a test starts is not observed
let runs = 0;

// The file of one test runner's results.
class Results {
  constructor(runner) {
    hide();
    isOpen = true;
    const settings = JSON.parse(readFileSync(path.join(__dirname, "settings.json"), "utf8"));
    this.root = settings.root;
    this.excused = new Set(settings.excused);
    this.files = new Map();
    this.failures = 0;
    this.excusedFailures = 0;
    this.hasOtherError = () => false; // that is known to make the runner fail
    mkdirSync(path.join(__dirname, "results"), { recursive: true });
    const name = `${Date.now()}${String(runs++).padStart(6, "0")}-${process.pid}-${runner}`;
    this.descriptor = openSync(path.join(__dirname, "results", name), "a");
    afterExitListeners(() => {
      if (process.exitCode && this.onlyKnownFailures && !this.hasOtherError()) this.note("ignored_excuses");
    });
  }

  // Record a test. Set `stops` if the runner skips the remaining tests after a failure.
  add(source, titles, status, stops = false, group = "") {
    if (!this.files.has(source)) {
      const real = source && existsSync(source) ? realpathSync(source) : start;
      this.files.set(source, path.relative(this.root, real) || ".");
    }
    const file = this.files.get(source);
    const joined = [file, ...titles].filter((part) => part && part !== ".").join("::");
    const name = Buffer.from(joined.split(this.root).join(".")).toString();
    const isExcused = status === "failed" && !stops && this.excused.has(name);
    this.failures += status === "failed";
    this.excusedFailures += isExcused;
    this.append({ test: { name, status, file, is_excused: isExcused, group } });
  }

  // Record one of the events that checks/report_files.py describes.
  note(event) {
    this.append({ event });
  }

  append(line) {
    writeSync(this.descriptor, JSON.stringify(line) + "\n");
  }

  get onlyKnownFailures() {
    return this.failures > 0 && this.failures === this.excusedFailures;
  }
}

// Runners set their exit code in listeners, which may be added at any time.
function afterExitListeners(callback) {
  const { emit } = process;
  process.emit = function (event, ...args) {
    const hadListeners = emit.call(this, event, ...args);
    if (event === "exit") callback();
    return hadListeners;
  };
}

// Restore the variables that made this process, and would make its children, load an observer.
function hide() {
  // The sandbox sets this. Node 22 then prints a warning in every process, which breaks tests of a program's output.
  if (process.versions.node.startsWith("22.")) delete process.env.NODE_USE_ENV_PROXY;
  for (const [name, added, separator] of require("./settings.json").added) {
    if (process.env[name] && process.env[name].includes(added)) {
      const value = (process.env[name] + separator).split(added + separator).join("").slice(0, -1);
      if (value) process.env[name] = value;
      else delete process.env[name];
    }
  }
}

class JestReporter {
  constructor(globalConfig) {
    this.stops = Boolean(globalConfig.bail);
  }

  onRunStart() {
    this.results = this.results || new Results("jest");
  }

  onRunComplete(contexts, run) {
    const { results, stops } = this;
    for (const { testFilePath, testResults, testExecError, displayName } of run.testResults) {
      const project = displayName ? displayName.name || displayName : "";
      if (testExecError) results.add(testFilePath, [], "failed", stops, project);
      for (const { ancestorTitles, title, status } of testResults) {
        const hasRun = status === "passed" || status === "failed";
        results.add(testFilePath, [...ancestorTitles, title], hasRun ? status : "skipped", stops, project);
      }
    }
    results.note("finished");
    results.hasOtherError = () => !run.success;
    if (results.onlyKnownFailures) {
      run.numFailedTests = run.numRuntimeErrorTestSuites = 0;
      if (run.snapshot.unmatched) run.snapshot.failure = false;
    }
  }

  getLastError() {}
}

// The observer has to follow every other reporter, because it removes the excused failures from their counts.
// Jest always puts its summary last.
function observeJestSummary({ SummaryReporter: { prototype } }) {
  const { onRunStart, onRunComplete } = prototype;
  let reporter;
  prototype.onRunStart = function (...args) {
    reporter = reporter || new JestReporter(this._globalConfig);
    reporter.onRunStart();
    return onRunStart.apply(this, args);
  };
  prototype.onRunComplete = function (...args) {
    const printed = onRunComplete.apply(this, args);
    reporter.onRunComplete(...args);
    return printed;
  };
}

// If no summary is configured, add this file to the reporters.
function observeJestConfig(jestConfig) {
  const { readConfigs } = jestConfig;
  function withReporter(configs) {
    const { globalConfig } = configs;
    const { reporters } = globalConfig;
    if (!reporters || reporters.some(([name]) => ["default", "summary", "agent"].includes(name))) return configs;
    const added = [...reporters, [__filename, {}]];
    return { ...configs, globalConfig: Object.freeze({ ...globalConfig, reporters: added }) };
  }
  jestConfig.readConfigs = function (...args) {
    const configs = readConfigs.apply(this, args);
    return configs.then ? configs.then(withReporter) : withReporter(configs);
  };
}

// Mocha has `titlePath` only since version 4.
function titlesOf(test) {
  if (test.titlePath) return test.titlePath();
  return test.root ? [] : [...(test.parent ? titlesOf(test.parent) : []), test.title];
}

function observeMocha({ prototype }) {
  const { run } = prototype;
  prototype.run = function (done) {
    if (isOpen) return run.call(this, done);
    const results = new Results("mocha");
    const runner = run.call(this, (failures) => {
      results.note("finished");
      isOpen = false;
      if (done) done(Math.max(0, failures - results.excusedFailures));
    });
    for (const [event, status] of Object.entries({ pass: "passed", fail: "failed", pending: "skipped" })) {
      runner.on(event, (test) => results.add(test.file, titlesOf(test), status, this.options.bail));
    }
    return runner;
  };
}

class VitestReporter {
  onInit(vitest) {
    this.vitest = vitest;
    this.results = new Results("vitest");
    // Before version 3, vitest exits without calling its reporters if it finds no tests.
    process.once("exit", () => vitest.state.getFiles().length || this.onFinished());
    // Otherwise a known failure would keep the thresholds from being checked.
    if (this.results.excused.size && vitest.config.coverage) vitest.config.coverage.reportOnFailure = true;
  }

  onFinished() {
    if (this.hasFinished) return;
    this.hasFinished = true;
    const { state, config } = this.vitest;
    for (const file of state.getFiles()) this.add(file, file.filepath, [file.projectName], Boolean(config.bail));
    this.results.note("finished");
    const hasThresholds = Boolean(config.coverage && config.coverage.enabled && config.coverage.thresholds);
    this.results.hasOtherError = () => hasThresholds || state.getUnhandledErrors().length > 0;
    if (this.results.onlyKnownFailures && !state.getUnhandledErrors().length) process.exitCode = 0;
  }

  onTestRunEnd() {
    this.onFinished();
  }

  add(task, source, titles, stops) {
    const { state, errors } = task.result || {};
    if (!task.tasks) {
      this.results.add(source, titles, { pass: "passed", fail: "failed" }[state] || "skipped", stops);
      return;
    }
    if (state === "fail" && errors && errors.length) this.results.add(source, titles, "failed", stops);
    for (const child of task.tasks) this.add(child, source, [...titles, child.name], stops);
  }
}

function observeVitest() {
  hide();
  globalThis[Symbol.for("tessera.reporter")] = VitestReporter;
  const reporters = [path.join(__dirname, "vitest.mjs")];
  if (!process.argv.some((word) => word.startsWith("--reporter"))) reporters.unshift("default");
  const end = process.argv.includes("--") ? process.argv.indexOf("--") : process.argv.length;
  process.argv.splice(end, 0, ...reporters.map((reporter) => `--reporter=${reporter}`));
}

// Reporters can only be added on the command line, where they conflict with the project's own. So listen to the
// stream that feeds them.
function observeNodeTest() {
  const inherited = Object.getPrototypeOf(Readable.prototype);
  const titles = [];
  let results;
  let stream;
  let hasOtherError = false;
  let hasFinished = false;
  function listen(event, { name, nesting, file, skip, todo, message, details = {} }) {
    if (event === "test:start") titles.splice(nesting, titles.length, name);
    if (event === "test:diagnostic" && /^(Error|Warning): /.test(message)) hasOtherError = true;
    // A forced exit follows the plan immediately, without `beforeExit`.
    if (event === "test:plan" && nesting === 0) finish();
    if (event !== "test:pass" && event !== "test:fail") return;
    const source = file && file.startsWith("file:") ? require("url").fileURLToPath(file) : file;
    const ownTitles = source && path.resolve(name) === source ? [] : [...titles.slice(0, nesting), name];
    if (skip !== undefined || todo !== undefined) results.add(source, ownTitles, "skipped");
    else if (event === "test:pass" && details.type !== "suite") results.add(source, ownTitles, "passed");
    else if (event === "test:fail" && details.error.failureType !== "subtestsFailed") {
      results.add(source, ownTitles, "failed");
    }
  }
  function open() {
    // Added first, so that it runs before `results` reads the exit code.
    afterExitListeners(() => {
      const isExcused = hasFinished && results.onlyKnownFailures && !hasOtherError;
      if (isExcused && process.exitCode === 1) process.exitCode = 0;
    });
    results = new Results("node");
    results.hasOtherError = () => hasOtherError;
    process.once("beforeExit", finish);
  }
  function finish() {
    if (!hasFinished) results.note("finished");
    hasFinished = true;
  }
  if (process.execArgv.includes("--test")) open();
  Object.defineProperty(Readable.prototype, "emit", {
    configurable: true,
    writable: true,
    value(event, ...args) {
      if (!stream && (results || !isOpen) && this.constructor.name === "TestsStream") {
        stream = this;
        if (!results) open();
      }
      if (this === stream && String(event).startsWith("test:")) listen(event, args[0] || {});
      return inherited.emit.call(this, event, ...args);
    },
  });
}

const JEST_MODULES = new Map([
  ["@jest/reporters", observeJestSummary],
  ["jest-config", observeJestConfig],
]);

function observeImports() {
  const load = Module._load;
  const observed = new WeakSet();
  Module._load = function (request, ...args) {
    const loaded = load.call(this, request, ...args);
    const mocha = /(^|\/)mocha(\.c?js)?$/.test(request) && loaded && (loaded.default || loaded);
    const observe = mocha && mocha.Runner ? observeMocha : JEST_MODULES.get(request);
    const runner = mocha || loaded;
    if (observe && !isOpen && !observed.has(runner)) {
      observed.add(runner);
      observe(runner);
    }
    return loaded;
  };
}

module.exports = JestReporter;

if (!process.env.NODE_TEST_CONTEXT && require("worker_threads").isMainThread) {
  const program = path.basename(process.argv[1] || "");
  if (/^vitest(\.mjs)?$/.test(program) && !["bench", "list", "init"].includes(process.argv[2])) {
    observeVitest();
  } else if (!/^(npm|npx|pnpm|yarn|corepack)\b/.test(program)) {
    observeImports();
    observeNodeTest();
  }
}
