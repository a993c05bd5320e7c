# Defines a job that prints a number. As the program, it sends numbers.
require_relative "recipe"

$stdout.sync = true

class Show
  include Sidekiq::Worker

  def perform(number) = puts(number)
end

if $PROGRAM_NAME == __FILE__
  (0..).each do |number|
    begin
      Show.perform_async(number)
    rescue Redis::BaseError
      nil
    end
    sleep 0.05
  end
end
