impl Service {
    fn count<'a>(
        &'a self,
        n: u64,
    ) -> Pin<Box<dyn Future<Output = Result<u64, Failure>> + Send + 'a>> {
        let __lock_future = ::lock_runtime::__private::call_once(move || {
            let n = n + 1;
            ::lock_runtime::__private::GuardedFuture(async move {
                let __lock_name = ::lock_runtime::__private::concat!(
                    ::lock_runtime::__private::module_path!(), "::", "count"
                );
                {
                    use ::lock_runtime::__private::arguments as __lock_arguments;
                    let () = __lock_arguments::key;
                    let () = __lock_arguments::ttl;
                    let () = __lock_arguments::wait;
                    let () = __lock_arguments::on_busy;
                }
                let __lock_keys = [
                    ::lock_runtime::__private::IntoKey::into_key(
                        ::lock_runtime::__private::format!("{0}", self.r#region),
                    ),
                ];
                let __lock_request = ::lock_runtime::__private::request(
                        __lock_name,
                        __lock_keys,
                    )
                    .ttl(::lock_runtime::__private::Duration::from_millis(8000u64))
                    .wait(::lock_runtime::__private::Duration::from_millis(500u64))
                    .without_on_cancel(false);
                let mut __lock_guard = ::lock_runtime::__private::Guard::new(
                    __lock_request,
                );
                if let ::lock_runtime::__private::Err(__lock_error) = __lock_guard
                    .acquire()
                    .await
                {
                    return if __lock_error.is_for_on_busy() {
                        <Result<
                            u64,
                            Failure,
                        > as ::lock_runtime::fallback::Answer>::answer(
                            __lock_error,
                            |_| Ok(0),
                        )
                    } else {
                        <Result<
                            u64,
                            Failure,
                        > as ::lock_runtime::fallback::FromOutage>::from_outage(
                            __lock_error,
                            __lock_name,
                            false,
                            false,
                        )
                    };
                }
                let __lock_outcome = ::lock_runtime::__private::KeptUntilReleased({
                    let __lock_body = ::lock_runtime::__private::pin!(
                        async move { if let ::lock_runtime::__private::Some(__lock_value)
                        = ::lock_runtime::__private::None:: < Result < u64, Failure > > {
                        return __lock_value; } { self.count(n). await } }
                    );
                    __lock_guard.run(__lock_body).await
                });
                __lock_guard.finish(__lock_outcome.0.is_ok()).await;
                return match __lock_outcome.0 {
                    ::lock_runtime::__private::Ok(__lock_value) => __lock_value,
                    ::lock_runtime::__private::Err(__lock_error) => {
                        <Result<
                            u64,
                            Failure,
                        > as ::lock_runtime::fallback::FromOutage>::from_outage(
                            __lock_error,
                            __lock_name,
                            false,
                            false,
                        )
                    }
                };
            })
        });
        Box::pin(__lock_future.0)
    }
}
