# frozen_string_literal: true

# Records the result of each test that RSpec, Minitest or test-unit runs in this process.
#
# RUBYOPT makes every Ruby process of the check load a copy of this file. So it must work on Ruby 2.7, and
# leave other programs alone. It requires nothing, because even `json` could conflict with Bundler's version.
#
# A test is *excused* if it already fails on the target branch. Its runner sees it as skipped, and
# so still decides whether anything else has failed.
module TesseraObserver
  File = ::File # tests replace these classes with fakes
  Dir = ::Dir
  HERE = File.dirname(File.expand_path(__FILE__))
  START = Dir.pwd
  EXCUSE = "It already fails on the target branch"
  ERROR_CHARS_MAX = 2_000

  # As much of JSON as `settings.json` and the results need.
  module Json
    ESCAPES = { "b" => "\b", "f" => "\f", "n" => "\n", "r" => "\r", "t" => "\t" }.freeze

    # Returns an object whose values are strings and arrays.
    def self.parse(text)
      open = [[]]
      text.scan(/"(?:[^"\\]|\\.)*"|[\[\]]/) do |token|
        next open.push([]) if token == "["

        value = token == "]" ? open.pop : unescape(token[1...-1])
        open.last << value
      end
      open.last.each_slice(2).to_h
    end

    def self.unescape(text)
      text.encode("UTF-8").gsub(/(?:\\u\h{4})+|\\./) do |escape|
        next ESCAPES.fetch(escape[1], escape[1]) unless escape[1] == "u"

        [escape.delete("\\\\u")].pack("H*").encode("UTF-8", "UTF-16BE")
      end
    end

    def self.generate(value)
      case value
      when Hash then "{#{value.map { |key, each| "\"#{key}\":#{generate(each)}" }.join(",")}}"
      when String then "\"#{value.gsub(/["\\\x00-\x1f]/) { |char| format("\\u%04x", char.ord) }}\""
      else value.to_s
      end
    end
  end

  # The file of one run's results.
  class Recording
    def initialize(runner)
      @root = TesseraObserver.settings["root"]
      @excused = TesseraObserver.settings["excused"].to_h { |name| [name, true] }
      @gems = defined?(::Gem) ? ::Gem.path.map { |path| real(File.join(path, "gems")) + "/" } : []
      @files = {}
      @has_new_failure = false
      @has_excused_failure = false
      @pid = Process.pid
      started = Process.clock_gettime(Process::CLOCK_REALTIME, :nanosecond)
      @file = File.open(File.join(results_directory, "#{started}-#{@pid}-#{runner}"), "ab")
      @file.sync = true
    end

    # Returns the first of `paths` that belongs to the project, relative to its root.
    def file_of(*paths)
      @files[paths] ||= begin
        files = paths.compact.map { |path| real(path) }.select { |path| path.start_with?("#{@root}/") }
        file = files.find { |path| !path.start_with?(*@gems) } || real(START)
        file == @root ? "." : file.delete_prefix("#{@root}/")
      end
    end

    # Returns a test's name, without what differs between runs.
    def name_of(file, *titles)
      name = [file, *titles].map { |part| printable(part) }.reject { |part| ["", "."].include?(part) }
      name.join("::").gsub(@root, ".").gsub(/:0x\h{8,}/, "")
    end

    # Records a test. Returns true if it has failed, as it was known to. The block returns its error.
    def add(file, name, status)
      is_excused = status == "failed" && @excused.key?(name)
      @has_excused_failure ||= is_excused
      @has_new_failure ||= status == "failed" && !is_excused
      error = status == "failed" ? printable(yield).lines.grep_v(/tessera_observer/).join[0, ERROR_CHARS_MAX] : ""
      append(test: { name: name, status: status, file: file, is_excused: is_excused, error: error })
      is_excused
    end

    def excused?(name)
      @excused.key?(name)
    end

    def only_known_failures?
      @has_excused_failure && !@has_new_failure
    end

    # Ends the run. Only a new failure is a good reason for it to be incomplete.
    def finish(is_complete)
      append(event: "finished") if (is_complete || @has_new_failure) && Process.pid == @pid
    end

    private

    def results_directory
      directory = File.join(HERE, "results")
      Dir.mkdir(directory)
      directory
    rescue Errno::EEXIST
      directory
    end

    def real(path)
      absolute = File.expand_path(path, START)
      printable(File.exist?(absolute) ? File.realpath(absolute) : absolute)
    end

    def printable(text)
      text.to_s.dup.force_encoding("UTF-8").scrub
    end

    def append(line)
      @file.write("#{Json.generate(line)}\n")
    end
  end

  @is_running = false

  class << self
    def settings
      @settings ||= Json.parse(File.read(File.join(HERE, "settings.json")))
    end

    # Restores the variables that would make this process's children load an observer, and Bundler's copies.
    def hide
      originals = defined?(::Bundler::ORIGINAL_ENV) ? ::Bundler::ORIGINAL_ENV : {}
      settings["added"].each do |name, text, separator|
        [[ENV, name], [ENV, "BUNDLER_ORIG_#{name}"], [originals, name]].each do |env, key|
          next unless env[key]&.b&.include?(text.b)

          env[key] = (env[key].b + separator).gsub(text.b + separator, "").delete_suffix(separator)
          env.delete(key) if env[key].empty? && key == name
        end
      end
    end

    # Yields a recording, or nil to a runner that a test has started.
    def recording(runner)
      return yield nil if @is_running

      begin
        @is_running = true
        hide
        yield Recording.new(runner)
      ensure
        @is_running = false
      end
    end

    # Replaces a method with the block, which gets the receiver, the arguments, and a call of the original.
    # Unlike `prepend`, this also works if a plugin later gives the method an alias.
    def wrap(owner, name, &wrapper)
      original = owner.instance_method(name)
      is_private = owner.private_method_defined?(name)
      owner.alias_method(name, name) # prevents a warning about the redefinition
      owner.define_method(name) do |*arguments, &block|
        wrapper.call(self, arguments, -> { original.bind(self).call(*arguments, &block) })
      end
      owner.send(:private, name) if is_private
    end

    # Given pairs of a test and its name in source order, returns names that no random order can exchange.
    def numbered(pairs)
      counts = Hash.new(0)
      pairs.map { |test, name| [test, (counts[name] += 1) > 1 ? "#{name} ##{counts[name]}" : name] }
    end

    def error_text(exception)
      own = (exception.backtrace || []).reject { |frame| frame.b.include?("/gems/") }
      ["#{exception.class}: #{exception.message}", *own.first(5)].map(&:b).join("\n")
    end
  end

  # Observes one run of RSpec.
  class RSpecRun
    def self.install(runner)
      current = nil
      TesseraObserver.wrap(runner, :run) do |instance, _, original|
        TesseraObserver.recording("rspec") do |recording|
          next original.call unless recording

          current = new(recording, instance)
          instance.configuration.backtrace_exclusion_patterns << /tessera_observer/
          original.call.tap { |code| recording.finish(code != 0 || !instance.world.wants_to_quit) }
        end
      end
      TesseraObserver.wrap(runner, :run_specs) do |instance, _, original|
        current.start if current&.of?(instance)
        original.call
      end
    end

    def initialize(recording, runner)
      @recording = recording
      @runner = runner
    end

    def of?(runner)
      @runner.equal?(runner)
    end

    # Examples are named before they run, because RSpec describes an unnamed one by its last expectation.
    def start
      examples = @runner.world.example_groups.flat_map(&:descendants).flat_map(&:examples)
      @names = {}.compare_by_identity
      TesseraObserver.numbered(examples.map { |each| [each, name_of(each)] }).each do |example, name|
        @names[example] = name
      end
      reporter = @runner.configuration.reporter
      TesseraObserver.wrap(::RSpec::Core::Example, :finish) do |example, arguments, original|
        record(example) if arguments.first.equal?(reporter)
        original.call
      end
      # A group whose `before(:context)` hook fails is a failure, even if all its examples are excused.
      TesseraObserver.wrap(@runner.configuration.singleton_class, :with_suite_hooks) do |_, _, original|
        original.call || (@recording.only_known_failures? && !@runner.world.wants_to_quit)
      end
    end

    private

    def file_of(example)
      @recording.file_of(example.metadata[:rerun_file_path], example.metadata[:absolute_file_path])
    end

    def name_of(example)
      groups = example.example_group.parent_groups.reverse.map { |group| group.metadata[:description] }
      title = example.metadata[:description].to_s
      @recording.name_of(file_of(example), *groups, title.empty? ? "(unnamed)" : title)
    end

    def record(example)
      error = example.exception
      is_skipped = example.execution_result.pending_message || @runner.configuration.dry_run?
      status = is_skipped ? "skipped" : "passed"
      name = @names[example] || name_of(example)
      return unless @recording.add(file_of(example), name, error ? "failed" : status) { text_of(error) }

      example.instance_variable_set(:@exception, nil)
      example.execution_result.pending_message = EXCUSE
    end

    def text_of(error)
      errors = error.respond_to?(:all_exceptions) ? error.all_exceptions : [error]
      errors.map { |each| TesseraObserver.error_text(each) }.join("\n")
    end
  end

  # Observes one run of Minitest, which Rails also uses.
  class MinitestRun
    SPEC_NUMBER = /\Atest_\d{4,}_/.freeze # the position that `it` gives to a test

    def self.install(minitest)
      TesseraObserver.wrap(minitest.singleton_class, :autorun) do |_, _, original|
        # Test files may copy the environment as they load. But a task runner has yet to start the tests.
        TesseraObserver.hide unless %w[rake rails].include?(File.basename($PROGRAM_NAME))
        original.call
      end
      TesseraObserver.wrap(minitest.singleton_class, :run) do |_, _, original|
        TesseraObserver.recording("minitest") do |recording|
          recording ? new(recording).observe(minitest, original) : original.call
        end
      end
    end

    def initialize(recording)
      @recording = recording
      @has_started = false
      @is_complete = false # Minitest 5 reports success after an interrupt
    end

    def observe(minitest, run)
      suites = minitest.respond_to?(:run_all_suites) ? :run_all_suites : :__run
      TesseraObserver.wrap(minitest.singleton_class, suites) do |_, arguments, original|
        next original.call if @has_started

        start(arguments.first)
        original.call.tap { @is_complete = true }
      end
      run.call.tap { @recording.finish(@is_complete) }
    end

    private

    def start(reporter)
      @has_started = true
      tests = ::Minitest::Runnable.runnables.flat_map do |suite|
        methods = suite.public_instance_methods.grep(/\Atest_/).sort
        methods.map { |name| [suite.name, name.to_s, suite.instance_method(name).source_location] }
      end
      @names = TesseraObserver.numbered(tests.map { |test| [test, name_of(*test)] }).to_h
      TesseraObserver.wrap(reporter.singleton_class, :record) do |_, arguments, original|
        record(arguments.first)
        original.call
      end
    end

    def name_of(suite, method, location)
      @recording.name_of(@recording.file_of(location&.first), suite, method.sub(SPEC_NUMBER, ""))
    end

    def record(result)
      is_result = result.respond_to?(:klass) # before Minitest 5.11, and in some plugins, it is the test
      location = is_result ? result.source_location : result.method(result.name).source_location
      test = [is_result ? result.klass : result.class.name, result.name.to_s, location]
      status = result.skipped? ? "skipped" : "passed"
      status = "failed" unless result.passed? || result.skipped?
      name = @names[test] || name_of(*test)
      return unless @recording.add(@recording.file_of(location&.first), name, status) { result }

      skip = ::Minitest::Skip.new(EXCUSE)
      skip.set_backtrace(result.failure.backtrace || [])
      result.failures = [skip]
    end
  end

  # Observes one run of test-unit.
  class TestUnitRun
    def self.install(auto_runner)
      TesseraObserver.wrap(auto_runner, :run) do |_, _, original|
        TesseraObserver.recording("test-unit") do |recording|
          recording ? new(recording).observe(original) : original.call
        end
      end
    end

    def initialize(recording)
      @recording = recording
      @running = {} # the tests, by the name that their faults have
      @faults = {}
      @has_started = false
    end

    def observe(run)
      require "test/unit/ui/testrunnermediator"
      TesseraObserver.wrap(::Test::Unit::UI::TestRunnerMediator, :create_result) do |mediator, _, original|
        original.call.tap { |result| start(mediator, result) unless @has_started }
      end
      run.call.tap { @recording.finish(true) }
    end

    private

    def start(mediator, result)
      @has_started = true
      mediator.add_listener(::Test::Unit::TestCase::STARTED_OBJECT) { |test| @running[test.name] = test }
      mediator.add_listener(::Test::Unit::TestCase::FINISHED_OBJECT) { |test| record(test) }
      %i[add_failure add_error add_omission add_pending].each do |method|
        TesseraObserver.wrap(result.singleton_class, method) do |_, (fault), original|
          test = @running[fault.test_name]
          next original.call unless test

          (@faults[test.name] ||= []) << fault
          original.call unless failure?(fault) && @recording.excused?(name_of(test))
        end
      end
    end

    def failure?(fault)
      fault.is_a?(::Test::Unit::Failure) || fault.is_a?(::Test::Unit::Error)
    end

    def file_of(test)
      @recording.file_of(test[:source_location]&.first, test.method(test.method_name).source_location&.first)
    end

    def name_of(test)
      @recording.name_of(file_of(test), test.class.name, test.local_name.delete_prefix("test: "))
    end

    def record(test)
      @running.delete(test.name)
      faults = @faults.delete(test.name) || []
      failures = faults.select { |fault| failure?(fault) }
      status = faults.empty? ? "passed" : "skipped"
      status = "failed" if failures.any?
      @recording.add(file_of(test), name_of(test), status) { failures.map(&:long_display).join("\n") }
    end
  end

  # Each runner is patched as soon as its methods have been defined.
  waiting = {
    "RSpec::Core::Runner" => [RSpecRun, ->(runner) { runner.method_defined?(:run_specs) }],
    "Minitest" => [MinitestRun, ->(minitest) { minitest.respond_to?(:autorun) }],
    "Test::Unit::AutoRunner" => [TestUnitRun, ->(runner) { runner.method_defined?(:run) }]
  }
  name_of = Module.instance_method(:name)
  patch = lambda do |runner|
    name = name_of.bind(runner).call
    observer, is_ready = waiting[name]
    next unless observer && is_ready.call(runner)

    waiting.delete(name)
    observer.install(runner)
  end
  # The command's own `-r` options come before those of RUBYOPT.
  waiting.keys.each { |name| patch.call(Object.const_get(name)) if Object.const_defined?(name) }
  TracePoint.new(:end) { |point| patch.call(point.self) }.enable

  # Rake's test task loads no runner if its pattern matches no file.
  Recording.new("rake").finish(true) if $PROGRAM_NAME.end_with?("/rake_test_loader.rb") && ARGV.empty?
end
