-- A lock with a fencing token. shared/take.lua describes the arguments and the response.
return take(false)
