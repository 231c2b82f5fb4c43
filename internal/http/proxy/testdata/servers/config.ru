run ->(env) { [200, {}, [env['PATH_INFO']]] }
