# harness.py says how this is run. Sidekiq reads REDIS_URL by itself, and RAILS_MAX_THREADS, which the benchmark sets.
require "sidekiq"

# Debian pairs it with a newer redis-rb, which would print a notice for each BRPOP.
Redis.silence_deprecations = true

sentinels = ENV.fetch("SENTINELS").split.map { |port| { host: "127.0.0.1", port: port.to_i } }
Sidekiq.redis = { url: "redis://jobs", sentinels: sentinels } if sentinels.any?

JOBS = File.open("jobs", "a")

class Job
  include Sidekiq::Worker

  def perform(number) = JOBS.syswrite("#{number}\n")
end

def produce(numbers)
  while (number = numbers.shift)
    begin
      Job.perform_async(number)
      JOBS.syswrite("#{number}\n")
    rescue => error
      warn "error: job #{number}: #{error.inspect}"
      sleep 0.1
    end
  end
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    first, last, step = line.split.map(&:to_i)
    numbers = (first...last).step(step).to_a
    Array.new(ENV.fetch("RAILS_MAX_THREADS", 1).to_i) { Thread.new { produce(numbers) } }.each(&:join)
  end
end
