# Sidekiq for ../applications/outage.py. Run as a program, it is a producer.
require "fileutils"
require "sidekiq"

class Mark
  include Sidekiq::Worker

  def perform(path) = FileUtils.mkdir_p(path)
end

Mark.perform_async(ARGV.fetch(0)) if $PROGRAM_NAME == __FILE__
